package upkeep_test

import (
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// A drive may return before the job that has missed it ends.
func TestEvacuationThatFailsAfterTheReturnIsRetried(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 2})
	r.write("a", blob.Segment, random(1, 50_000))
	from := r.segment().Copies[0].Drives[0]
	to := r.drives[2-from]
	watch, reached, resume := to.Fail, make(chan struct{}), make(chan struct{})
	var once sync.Once
	to.Fail = func(op, name string) error {
		err := watch(op, name)
		if op == "Commit" {
			once.Do(func() {
				close(reached)
				<-resume
				err = fsapi.NoDevice
			})
		}
		return err
	}
	defer r.run()()
	r.state(r.drives[from-1], drive.Draining)
	<-reached
	r.up.RetryNow()
	r.must(r.up.AwaitScheduler(t.Context()))
	close(resume)
	r.find(upkeep.JobEvacuate, job.Failed)
	r.must(r.up.AwaitScheduler(t.Context()))
	if n := r.count(upkeep.JobEvacuate); n != 2 {
		t.Fatalf("%d evacuations were started, want 2", n)
	}
	harness.Until(t, "the drive is empty", func() bool { return r.on(r.drives[from-1]) == 0 })
}
