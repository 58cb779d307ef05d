// Package vfstest is the conformance suite of vfs.FS. Each case checks one behaviour that doors (protocol
// frontends) rely on, following POSIX.1-2017 and the Linux manual pages.
//
// It owns the cases. It must not know about any implementation: an implementation declares its differences in
// Caps.
package vfstest

import (
	"testing"

	"github.com/strakefs/strake/internal/vfs"
)

// Caps adapts the suite to an implementation.
type Caps struct {
	// Tick returns once the clock that stamps inodes has advanced. If it is nil, the suite waits for the system clock.
	Tick func()
	// Skip maps the name of each case that does not apply to the reason.
	Skip map[string]string
}

// test is one case, which runs on a volume of its own. Callers refer to its name in Caps.Skip.
type test struct {
	name string
	run  func(e *env)
}

// Run runs the suite, and calls open for each case. open must return an empty volume with relatime and
// without a trash, whose root directory belongs to uid 0 and has mode 0755. It must release the volume with
// t.Cleanup.
func Run(t *testing.T, open func(t *testing.T) vfs.FS, caps Caps) {
	for _, tc := range tests() {
		t.Run(tc.name, func(t *testing.T) {
			if why := caps.Skip[tc.name]; why != "" {
				t.Skip(why)
			}
			tc.run(newEnv(t, open(t), caps))
		})
	}
}

func tests() []test {
	var all []test
	for _, some := range [][]test{
		nameTests(), createTests(), linkTests(), renameTests(), attrTests(), timeTests(), permTests(), modeTests(),
		aclTests(), fileTests(), allocTests(), seekTests(), copyTests(), orphanTests(), dirTests(), lockTests(),
		xattrTests(), batchTests(), watchTests(), walkTests(), statTests(), concurrentTests(),
	} {
		all = append(all, some...)
	}
	return all
}
