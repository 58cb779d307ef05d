package main

import (
	"bytes"
	"encoding/json"
	"strconv"
	"testing"

	"github.com/strakefs/strake/internal/client/s3migrate"
)

func TestBucketReportHasEveryFinding(t *testing.T) {
	for _, n := range []int{0, 1, 10_001} {
		var spool findingSpool
		defer spool.close()
		for i := range n {
			spool.add(s3migrate.Finding{Key: strconv.Itoa(i)})
		}
		var out bytes.Buffer
		var got struct{ Findings []s3migrate.Finding }
		if err := spool.writeReport(&out, &bucketReport{}); err != nil || json.Unmarshal(out.Bytes(), &got) != nil || got.Findings == nil || len(got.Findings) != n {
			t.Fatalf("%d of %d findings, %v: %.300s", len(got.Findings), n, err, &out)
		}
		if bytes.Contains(out.Bytes(), []byte("source_can_be_erased")) {
			t.Fatal("a verdict without --verify")
		}
	}
}
