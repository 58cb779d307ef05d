package group

import (
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// TestSaturation: only calls that keep the processors busy for a whole minute make a leader the limit.
func TestSaturation(t *testing.T) {
	busy := sample{elapsed: 5 * time.Second, capacity: 10 * time.Second, cpu: 9 * time.Second, calls: map[string]int64{"main": 30_000, "photos": 20_000}}
	for name, c := range map[string]struct {
		change    func(*sample)
		samples   int
		saturated bool
	}{
		"calls":                       {func(*sample) {}, loadSamples, true},
		"a burst":                     {func(*sample) {}, loadSamples - 1, false},
		"a job":                       {func(s *sample) { s.upkeep = true }, loadSamples, false},
		"other upkeep with few calls": {func(s *sample) { s.calls = map[string]int64{"main": 500} }, loadSamples, false},
		"other programs":              {func(s *sample) { s.cpu /= 2 }, loadSamples, false},
	} {
		var m meter
		m.add(sample{elapsed: busy.elapsed, capacity: busy.capacity})
		s := busy
		c.change(&s)
		for range c.samples {
			m.add(s)
		}
		if l := m.load("main"); l.Saturated != c.saturated || c.saturated && l != (api.GroupLoad{CallsPerSecond: 10_000, CPUPercent: 90, Saturated: true, Busiest: "main", BusiestPercent: 60, Movable: "photos"}) {
			t.Errorf("%s: %+v", name, l)
		}
	}
}

// TestSaturationAdvice: the advice is a command that helps.
func TestSaturationAdvice(t *testing.T) {
	shared := api.GroupLoad{CPUPercent: 90, Saturated: true, Busiest: "photos.2", BusiestPercent: 60, Movable: "photos.2"}
	alone := shared
	alone.BusiestPercent = 100
	for want, loads := range map[string]map[uint32]api.GroupLoad{
		"'strake volume move photos --group 0'":                 {0: {CPUPercent: 10}, 1: shared},
		"'strake cluster group create', and move volume photos": {0: {CPUPercent: 60}, 1: shared},
		"for volume photos, and a volume has one leader":        {0: {}, 1: alone},
	} {
		list := saturation(loads, func(_ uint32, there string) string { return strings.TrimSuffix(there, ".2") })
		if len(list) != 1 || !strings.Contains(list[0].Todo, want) {
			t.Errorf("want %s in %+v", want, list)
		}
	}
}
