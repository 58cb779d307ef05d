package host

import (
	"runtime"
	"testing"
)

func TestSpareProcsAreNoCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	cores := runtime.NumCPU()
	raised := cores + spareProcs
	if cores == 1 {
		raised = 1
	}
	for _, c := range []struct {
		env          string
		before, want int
	}{{"", cores, raised}, {"", 1, 1}, {"2", cores, cores}} {
		t.Setenv("GOMAXPROCS", c.env)
		runtime.GOMAXPROCS(c.before)
		AddSpareProcs()
		AddSpareProcs()
		if got := runtime.GOMAXPROCS(0); got != c.want || Cores() != c.before {
			t.Errorf("%+v: GOMAXPROCS is %d, with %d cores", c, got, Cores())
		}
	}
}
