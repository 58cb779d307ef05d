package remote_test

import (
	"os"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestFailures(t *testing.T) {
	m := newMachine(t)
	d := home{}.mustOpen(m)
	defer d.Close()
	drivetest.Fails(t, d, fsapi.FailureUnavailable, func() func() {
		m.stop(true)
		return m.start
	})
	drivetest.Fails(t, d, fsapi.FailureUnavailable, func() func() {
		must(t, os.Rename(m.disk(), m.disk()+".unmounted"))
		return func() { must(t, os.Rename(m.disk()+".unmounted", m.disk())) }
	})
}
