package grpcfence_test

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/reflection"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fenced-go/fenced/contrib/grpcfence"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// compileIn replaces the global protobuf registry, as if the program had compiled in the file that
// text describes.
func compileIn(t *testing.T, text string) {
	t.Helper()
	original := protoregistry.GlobalFiles
	t.Cleanup(func() { protoregistry.GlobalFiles = original })
	protoregistry.GlobalFiles = new(protoregistry.Files)
	var source descriptorpb.FileDescriptorProto
	wantErr(t, prototext.Unmarshal([]byte(text), &source), nil)
	own, err := protodesc.NewFile(&source, original)
	wantErr(t, err, nil)
	for _, file := range []protoreflect.FileDescriptor{emptypb.File_google_protobuf_empty_proto, wrapperspb.File_google_protobuf_wrappers_proto, own} {
		wantErr(t, protoregistry.GlobalFiles.RegisterFile(file), nil)
	}
}

func reflectClaimService(t *testing.T) *protoregistry.Files {
	t.Helper()
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	defer server.Stop()
	reflection.Register(server)
	wantErr(t, grpcfence.RegisterClaimService(server, []fencedstore.Claimer{memstore.New()}, nil, func(context.Context, string) error { return nil }), nil)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	wantErr(t, err, nil)
	go func() { _ = server.Serve(listener) }()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	wantErr(t, err, nil)
	defer func() { _ = conn.Close() }()
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	wantErr(t, err, nil)
	symbol := &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "fenced.v1.Fence"}
	wantErr(t, stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: symbol}), nil)
	answer, err := stream.Recv()
	wantErr(t, err, nil)
	var set descriptorpb.FileDescriptorSet
	for _, encoded := range answer.GetFileDescriptorResponse().GetFileDescriptorProto() {
		file := new(descriptorpb.FileDescriptorProto)
		wantErr(t, proto.Unmarshal(encoded, file), nil)
		set.File = append(set.File, file)
	}
	files, err := protodesc.NewFiles(&set)
	wantErr(t, err, nil)
	return files
}

func TestReflectionResolvesTheClaimService(t *testing.T) {
	for name, compiled := range map[string]string{
		"another file": `name: "fenced/v1/fence.proto" package: "fenced.v1"`,
		"the same service": `name: "fence.proto" package: "fenced.v1"
			dependency: ["google/protobuf/empty.proto", "google/protobuf/wrappers.proto"]
			service {name: "Fence" method {name: "Claim" input_type: ".google.protobuf.Empty" output_type: ".google.protobuf.Int64Value"}}`,
	} {
		t.Run(name, func(t *testing.T) {
			compileIn(t, compiled)
			for range 2 { // a program may have several servers
				found, err := reflectClaimService(t).FindDescriptorByName("fenced.v1.Fence.Claim")
				wantErr(t, err, nil)
				method, ok := found.(protoreflect.MethodDescriptor)
				if !ok || method.Input().FullName() != "google.protobuf.Empty" || method.Output().FullName() != "google.protobuf.Int64Value" {
					t.Errorf("got %v, want a method from Empty to Int64Value", found)
				}
			}
		})
	}
}
