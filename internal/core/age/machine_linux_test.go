package age

import (
	"fmt"
	"io/fs"
	"testing"
	"testing/fstest"
	"time"
)

func TestLacksBattery(t *testing.T) {
	const rtc0, rtc1, board = "class/rtc/rtc0/since_epoch", "class/rtc/rtc1/since_epoch", "devices/system/cpu/cpu0/of_node"
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	behind := func(d time.Duration) *fstest.MapFile {
		return &fstest.MapFile{Data: fmt.Appendln(nil, now.Add(-d).Unix())}
	}
	masked := &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte("../../../../firmware/devicetree/base/cpus/cpu@0")}
	for name, c := range map[string]struct {
		sys   fstest.MapFS
		lacks bool
	}{
		"micro VM, or no sysfs":   {fstest.MapFS{}, false},
		"PC":                      {fstest.MapFS{rtc0: behind(0)}, false},
		"PC with local time":      {fstest.MapFS{rtc0: behind(12 * time.Hour)}, false},
		"PC with a flat battery":  {fstest.MapFS{rtc0: behind(5 * year)}, true},
		"board without a clock":   {fstest.MapFS{board: masked}, true},
		"board without battery":   {fstest.MapFS{board: masked, rtc0: behind(60 * year)}, true},
		"board, unreadable clock": {fstest.MapFS{board: masked, rtc0: {}}, true},
		"board with an add-on":    {fstest.MapFS{board: masked, rtc0: behind(60 * year), rtc1: behind(0)}, false},
	} {
		if got := lacksBattery(c.sys, now); got != c.lacks {
			t.Errorf("%s: %v", name, got)
		}
	}
}
