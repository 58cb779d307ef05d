package s3

import (
	"testing"
	"time"
)

func TestStamp(t *testing.T) {
	for _, at := range []time.Time{{}, time.Unix(1e9, 7e6), time.Unix(-1, 999999999), time.Unix(2e9, 120e6).In(time.FixedZone("", 3600))} {
		if got, want := xmlTime(at), at.UTC().Format("2006-01-02T15:04:05.000Z"); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
