package worker

import (
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"unsafe"
)

// closureSuffix matches what the compiler appends to the name of the function around a closure.
var closureSuffix = regexp.MustCompile(`(\.(func|deferwrap|gowrap)\d+(\.\d+)*|-range\d+)+$`)

// descriptions has the results of describeFunction by their functionKey.
var descriptions sync.Map

type functionKey struct {
	code uintptr
	kind reflect.Type // the instances of a generic function share their code
}

// describeFunction returns a text for the function of a step. It stays the same in a build that
// adds or renames steps, and differs between most functions.
//
// A closure has only a number, which changes when another closure is added before it. So it is
// known by the function around it, its type, and the functions that it calls by name. The length of
// its code is only a last resort, because most closures are a single call, and equally long.
func describeFunction(fn reflect.Value) string {
	key := functionKey{fn.Pointer(), fn.Type()}
	if known, ok := descriptions.Load(key); ok {
		return known.(string)
	}

	description := functionAt(key.code)
	if closureSuffix.MatchString(description) {
		size := codeSize(key.code)
		body := strings.Join(callees(fn.UnsafePointer(), size), " ")
		if body == "" {
			body = fmt.Sprint(size)
		}
		description = fmt.Sprint(enclosing(description), " ", key.kind, " ", body)
	}
	descriptions.Store(key, description)
	return description
}

// enclosing returns the plain name of the function around a closure. The rest of the closure's name
// depends on where the compiler has inlined that function.
func enclosing(closure string) string {
	name := strings.ReplaceAll(closureSuffix.ReplaceAllString(closure, ""), "[...]", "")
	return name[strings.LastIndexByte(name, '.')+1:]
}

// codeSize returns the bytes of the function that begins at entry.
func codeSize(entry uintptr) (size uintptr) {
	for {
		if f := runtime.FuncForPC(entry + size); f == nil || f.Entry() != entry {
			return size
		}
		size++
	}
}

// callees returns the sorted names of the functions that the source of a function calls, whether
// the compiler has inlined them or not. It cannot see calls of interfaces and of variables.
func callees(code unsafe.Pointer, size uintptr) []string {
	names := map[string]bool{}
	for offset := range size {
		if stack := inlinedAt(uintptr(code) + offset); len(stack) > 1 {
			names[stack[len(stack)-2]] = true
		} else if target, ok := callAt(code, offset, size); ok {
			names[functionAt(target)] = true
		}
	}

	// The compiler adds calls of the runtime as it sees fit, and closures have no stable names.
	maps.DeleteFunc(names, func(name string, _ bool) bool {
		return name == "" || strings.HasPrefix(name, "runtime.") || closureSuffix.MatchString(name)
	})
	return slices.Sorted(maps.Keys(names))
}

// functionAt returns the name of the function that begins at an address, or "".
func functionAt(entry uintptr) string {
	if f := runtime.FuncForPC(entry); f == nil || f.Entry() != entry {
		return ""
	}
	stack := inlinedAt(entry)
	return stack[len(stack)-1]
}

// inlinedAt returns the functions that an instruction belongs to, the innermost inlined one first.
func inlinedAt(pc uintptr) (stack []string) {
	// CallersFrames takes return addresses, and does not expand the last address.
	frames := runtime.CallersFrames([]uintptr{pc + 1, 0})
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		stack = append(stack, frame.Function)
	}
	return stack
}

// callAt returns the target of the bytes at an offset, if they look like a direct call. Other bytes
// may look so too, but their target is hardly ever the beginning of a function.
func callAt(code unsafe.Pointer, offset, size uintptr) (target uintptr, ok bool) {
	if runtime.GOOS != "linux" && runtime.GOOS != "darwin" && runtime.GOOS != "windows" {
		return 0, false // others may forbid a program to read its code
	}

	pc, rest := uintptr(code)+offset, unsafe.Slice((*byte)(code), size)[offset:]
	switch runtime.GOARCH {
	case "amd64":
		const call, length = 0xe8, 5
		if len(rest) >= length && rest[0] == call {
			return pc + length + uintptr(int32(binary.LittleEndian.Uint32(rest[1:]))), true
		}
	case "arm64":
		const branchWithLink, length = 0b100101, 4
		if len(rest) >= length && offset%length == 0 && rest[3]>>2 == branchWithLink {
			words := int32(binary.LittleEndian.Uint32(rest)<<6) >> 6
			return pc + uintptr(words)*length, true
		}
	}
	return 0, false
}
