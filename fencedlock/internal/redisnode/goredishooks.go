package redisnode

import (
	"context"
	"reflect"
	"sync/atomic"
	"unsafe"

	"github.com/redis/go-redis/v9"
)

// unknownHooks is the count for a client whose hooks cannot be read: a custom client type, or a
// go-redis version with other private fields. The Node then assumes before each command that the
// hooks have changed.
const unknownHooks = -1

// countHooks returns how many hooks rdb has. go-redis cannot remove hooks, so an unchanged count
// means unchanged hooks.
func countHooks(rdb redis.UniversalClient) int {
	if list := hookList(rdb); list.IsValid() {
		return list.Len()
	}
	return unknownHooks
}

// countAppHooks counts the hooks that the application has added to rdb, or returns unknownHooks.
func countAppHooks(rdb redis.UniversalClient) (count int) {
	list := hookList(rdb)
	if !list.IsValid() {
		return unknownHooks
	}
	for i := range list.Len() {
		hook := list.Index(i).Elem()
		isOurs := hook.IsValid() && (hook.Type() == reflect.TypeFor[dialWrapper]() || hook.Type() == reflect.TypeFor[slotsHook]())
		if !isOurs {
			count++
		}
	}
	return count
}

// hookList returns the private list of rdb's hooks, or the zero Value.
func hookList(rdb redis.UniversalClient) reflect.Value {
	switch c := rdb.(type) {
	case *redis.Client:
		return clientHooks(c)
	case *redis.ClusterClient:
		return clusterHooks(c)
	case *redis.Ring:
		return ringHooks(c)
	}
	return reflect.Value{}
}

var (
	clientHooks  = hookListReader[redis.Client]()
	clusterHooks = hookListReader[redis.ClusterClient]()
	ringHooks    = hookListReader[redis.Ring]()
)

// hookListReader returns a function that reads a client's private list of hooks. It looks the
// fields up only once, since every command reads the list.
func hookListReader[Client any]() func(*Client) reflect.Value {
	mixin, _ := reflect.TypeFor[Client]().FieldByName("hooksMixin")
	// go-redis keeps the hooks behind the *atomic.Pointer hooksMixin.state.
	state, _ := fieldOf(mixin.Type, "state")
	target := atomicTarget(state.Type)
	if list, ok := fieldOf(target, "slice"); ok && list.Type == reflect.TypeFor[[]redis.Hook]() {
		return func(c *Client) reflect.Value {
			pointer := reflect.ValueOf(c).Elem().FieldByIndex(mixin.Index).FieldByIndex(state.Index).UnsafePointer()
			return reflect.NewAt(target, atomic.LoadPointer((*unsafe.Pointer)(pointer))).Elem().FieldByIndex(list.Index)
		}
	}
	return func(*Client) reflect.Value { return reflect.Value{} }
}

// fieldOf calls t.FieldByName, but returns false if t is nil or not a struct.
func fieldOf(t reflect.Type, name string) (reflect.StructField, bool) {
	if t == nil || t.Kind() != reflect.Struct {
		return reflect.StructField{}, false
	}
	return t.FieldByName(name)
}

// atomicTarget returns T if t is *atomic.Pointer[T], otherwise nil.
func atomicTarget(t reflect.Type) reflect.Type {
	if t == nil || t.Kind() != reflect.Pointer || t.Elem().PkgPath() != "sync/atomic" || t.Elem().Size() != unsafe.Sizeof(uintptr(0)) {
		return nil
	}
	if load, ok := t.MethodByName("Load"); ok && load.Type.Out(0).Kind() == reflect.Pointer {
		return load.Type.Out(0).Elem()
	}
	return nil
}

// borrowHooks makes clone, a client from newDirectClient, run the hooks of original, so that the
// application's traces and metrics include our commands.
//
// It must not modify original, which other goroutines may be using.
func borrowHooks(clone, original *redis.Client) {
	// go-redis does not export a client's hooks, but original.Conn() inherits them. Run each
	// command through that Conn, with a final hook that diverts the command back to clone. The Conn
	// itself never connects.
	clone.AddHook(processWrapper(func(next redis.ProcessHook) redis.ProcessHook {
		hooked := original.Conn()
		hooked.AddHook(processWrapper(func(redis.ProcessHook) redis.ProcessHook { return next }))
		return hooked.Process
	}))
	clone.AddHook(pipelineWrapper(func(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
		hooked := original.Conn()
		hooked.AddHook(pipelineWrapper(func(redis.ProcessPipelineHook) redis.ProcessPipelineHook { return next }))
		return func(ctx context.Context, cmds []redis.Cmder) error {
			p := hooked.Pipeline()
			_ = p.BatchProcess(ctx, cmds...) // only queues them
			_, err := p.Exec(ctx)
			return err
		}
	}))
}

// processWrapper is a [redis.Hook] for single commands only.
type processWrapper func(next redis.ProcessHook) redis.ProcessHook

// DialHook implements [redis.Hook].
func (processWrapper) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements [redis.Hook].
func (w processWrapper) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return w(next) }

// ProcessPipelineHook implements [redis.Hook].
func (processWrapper) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// pipelineWrapper is a [redis.Hook] for pipelines only.
type pipelineWrapper func(next redis.ProcessPipelineHook) redis.ProcessPipelineHook

// DialHook implements [redis.Hook].
func (pipelineWrapper) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements [redis.Hook].
func (pipelineWrapper) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook implements [redis.Hook].
func (w pipelineWrapper) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return w(next)
}
