package grpcfence

import (
	"sync"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

var descriptorMu sync.Mutex

// registerDescriptor describes the claim service to server reflection, unless the program has done
// so. It must not run in init: the program's generated code may register the same service later,
// and protobuf panics at a duplicate.
func registerDescriptor() error {
	descriptorMu.Lock()
	defer descriptorMu.Unlock()
	if _, err := protoregistry.GlobalFiles.FindDescriptorByName(claimService); err == nil {
		return nil
	}
	claim := &descriptorpb.MethodDescriptorProto{Name: new("Claim"), InputType: new(".google.protobuf.Empty"), OutputType: new(".google.protobuf.Int64Value")}
	file, err := protodesc.NewFile(&descriptorpb.FileDescriptorProto{
		Name:       new("github.com/fenced-go/fenced/contrib/grpcfence/fence.proto"),
		Syntax:     new("proto3"),
		Package:    new("fenced.v1"),
		Dependency: []string{"google/protobuf/empty.proto", "google/protobuf/wrappers.proto"},
		Service:    []*descriptorpb.ServiceDescriptorProto{{Name: new("Fence"), Method: []*descriptorpb.MethodDescriptorProto{claim}}},
	}, protoregistry.GlobalFiles)
	if err != nil {
		return err
	}
	return protoregistry.GlobalFiles.RegisterFile(file)
}
