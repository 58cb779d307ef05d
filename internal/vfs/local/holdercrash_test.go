package local_test

import (
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/stack"
)

// The right to reclaim, and its end, are durable when anybody can know of them.
func TestHoldersAfterPowerCut(t *testing.T) {
	disk, clock := osfstest.NewMem(osfstest.MemOptions{}), &graceClock{}
	s := stack.Start(t, stack.Options{FS: disk, Clock: clock})
	r := &graceRig{rig: &rig{TB: t, ctx: t.Context(), fs: s.Local}, time: clock, e: vfs.Enrollment{Client: 7, Grace: testGrace}}
	cut := func() {
		disk = disk.CrashClone(rand.New(rand.NewPCG(1, 2)), osfstest.CrashLose)
		r.ok(s.Close())
		s = stack.Start(t, stack.Options{FS: disk, Clock: clock})
		r.fs = s.Local
	}
	r.enroll(false)
	cut()
	r.enroll(true)
	r.pass()
	cut()
	r.ok(r.enroll(false).Withdraw(r.ctx))
	cut()
	r.enroll(false).Abandon()
	r.pass()
	cut()
	r.enroll(false)
}
