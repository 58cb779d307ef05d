package telemetry

import "time"

// UnixSeconds converts a time to the value of a timestamp metric.
func UnixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

// Gauge returns a sample of a gauge. labels alternates names and values.
func Gauge[V int | int64 | float64](name, help string, v V, labels ...string) Sample {
	s := Counter(name, help, v, labels...)
	s.Gauge = true
	return s
}

// Counter returns a sample of a counter. labels alternates names and values.
func Counter[V int | int64 | uint64 | float64](name, help string, v V, labels ...string) Sample {
	s := Sample{Name: name, Help: help, Value: float64(v)}
	for i := 0; i+1 < len(labels); i += 2 {
		if s.Labels == nil {
			s.Labels = map[string]string{}
		}
		s.Labels[labels[i]] = labels[i+1]
	}
	return s
}
