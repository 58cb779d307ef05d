package drives

import "testing"

func TestUnmountedWarning(t *testing.T) {
	for _, c := range []struct {
		path, mount string
		warns       bool
	}{
		{"/mnt/disk2/strake", "/", true},
		{"/data", "/", true},
		{"/homes/strake", "/", true},
		{"/mnt/disk2/strake", "/mnt/disk2", false},
		{"/home/ann/strake", "/", false},
		{"/mnt/disk2/strake", "", false},
	} {
		if got := unmountedWarning(c.path, c.mount); (got != "") != c.warns {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
