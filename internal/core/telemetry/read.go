package telemetry

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Reading is a snapshot of a collector's metrics, by name. Label values follow the name in braces, sorted by
// label name, as in strake_vfs_op_seconds{read}.
type Reading struct {
	Values     map[string]float64
	Histograms map[string]Histogram
}

// Histogram is a cumulative histogram: AtMost[i] observations were at most Bounds[i].
type Histogram struct {
	Count  uint64
	Sum    float64
	Bounds []float64
	AtMost []uint64
}

// Read collects the current metrics of c. It panics if c cannot be registered.
func Read(c prometheus.Collector) Reading {
	r := prometheus.NewRegistry()
	r.MustRegister(c)
	families, _ := r.Gather() // a metric that is wrong is left out
	out := Reading{map[string]float64{}, map[string]Histogram{}}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName() + labelled(m)
			switch {
			case m.GetHistogram() != nil:
				out.Histograms[name] = histogram(m.GetHistogram())
			case m.GetCounter() != nil:
				out.Values[name] = m.GetCounter().GetValue()
			case m.GetGauge() != nil:
				out.Values[name] = m.GetGauge().GetValue()
			}
		}
	}
	return out
}

func labelled(m *dto.Metric) string {
	if len(m.GetLabel()) == 0 {
		return ""
	}
	var values []string
	for _, l := range m.GetLabel() { // the registry has sorted them
		values = append(values, l.GetValue())
	}
	return "{" + strings.Join(values, ",") + "}"
}

func histogram(h *dto.Histogram) Histogram {
	out := Histogram{Count: h.GetSampleCount(), Sum: h.GetSampleSum()}
	for _, b := range h.GetBucket() {
		out.Bounds, out.AtMost = append(out.Bounds, b.GetUpperBound()), append(out.AtMost, b.GetCumulativeCount())
	}
	return out
}

// Since returns the observations that were added after an earlier reading of the same histogram.
func (h Histogram) Since(earlier Histogram) Histogram {
	out := Histogram{Count: h.Count - earlier.Count, Sum: h.Sum - earlier.Sum, Bounds: h.Bounds, AtMost: slices.Clone(h.AtMost)}
	for i := range min(len(out.AtMost), len(earlier.AtMost)) {
		out.AtMost[i] -= earlier.AtMost[i]
	}
	return out
}

// Add returns the sum of two histograms with the same bounds.
func (h Histogram) Add(other Histogram) Histogram {
	if h.Bounds == nil {
		return other
	}
	out := Histogram{Count: h.Count + other.Count, Sum: h.Sum + other.Sum, Bounds: h.Bounds, AtMost: slices.Clone(h.AtMost)}
	for i := range min(len(out.AtMost), len(other.AtMost)) {
		out.AtMost[i] += other.AtMost[i]
	}
	return out
}

// Quantile estimates the q-quantile, for q from 0 to 1, by linear interpolation within a bucket. ok is false for
// an empty histogram.
func (h Histogram) Quantile(q float64) (v float64, ok bool) {
	want, below, low := q*float64(h.Count), uint64(0), 0.0
	for i, n := range h.AtMost {
		if float64(n) >= want && n > below {
			return low + (h.Bounds[i]-low)*(want-float64(below))/float64(n-below), true
		}
		below, low = n, h.Bounds[i]
	}
	return low, h.Count > 0
}
