package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/retrybudget"
)

// downloadBudget limits how often the metadata is downloaded from buckets on behalf of a drive: once a day, after a
// burst (D26). It outlasts a reopening of the drive. The zero value is ready. Safe for concurrent use.
type downloadBudget struct {
	budget   retrybudget.Budget[fsapi.DriveID]
	minBytes int64 // a day, however small the metadata is; 0: DefaultCheckpointBytes
}

// meter returns the drives for one attempt on behalf of payer, whose reads of buckets are charged. If the budget is used
// up, the buckets open no blob, and fail with fsapi.Busy. logBytes is the size of a whole copy of the metadata.
func (b *downloadBudget) meter(payer fsapi.DriveID, logBytes int64, drives ...drive.Drive) []drive.Drive {
	refusal := b.budget.Check(payer, time.Now())
	list := make([]drive.Drive, len(drives))
	for i, d := range drives {
		if list[i] = d; isBucket(d) {
			m := &meteredBucket{Drive: d, budget: &b.budget, payer: payer, refusal: refusal}
			m.perDay.Store(b.perDay(logBytes))
			list[i] = m
		}
	}
	return list
}

func (b *downloadBudget) perDay(logBytes int64) int64 {
	return max(logBytes, cmp.Or(b.minBytes, DefaultCheckpointBytes))
}

// meteredBucket is a result of downloadBudget.meter.
type meteredBucket struct {
	drive.Drive
	budget  *retrybudget.Budget[fsapi.DriveID]
	payer   fsapi.DriveID
	perDay  atomic.Int64 // bytes
	charged atomic.Int64 // bytes
	refusal error
}

// Stat implements drive.Drive. It precedes the reads of a blob, which may be a checkpoint larger than any before.
func (m *meteredBucket) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if m.refusal != nil {
		return drive.Blob{}, m.refusal
	}
	b, err := m.Drive.Stat(ctx, name)
	m.perDay.Store(max(m.perDay.Load(), b.Size))
	return b, err
}

// ReadAt implements drive.Drive. A download that breaks off is refunded: an outage must not delay the copy beyond its end.
func (m *meteredBucket) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	n, err := m.Drive.ReadAt(ctx, name, off, p)
	bytes := int64(n)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, fsapi.Corrupt) {
		bytes = -m.charged.Load()
	}
	m.charged.Add(bytes)
	m.budget.Charge(m.payer, bytes, m.perDay.Load(), time.Now())
	return n, err
}

// Create implements drive.Drive. A checkpoint that could not be read back is not worth its upload.
func (m *meteredBucket) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if o, _ := parseName(name); o.kind == kindCheckpoint && m.refusal != nil {
		return nil, m.refusal
	}
	return m.Drive.Create(ctx, name, size)
}

// metered returns drives whose downloads are charged to the drive of the pass.
func (j *catchUpPass) metered(drives ...drive.Drive) []drive.Drive {
	s := j.s
	return s.budget.downloads.meter(j.p.d.Info().ID, max(s.baseBytes+s.groupBytes, s.o.CheckpointBytes), drives...)
}

// refusedDisks returns the drives, other than buckets, that are behind because they may download no more. They are offered
// a new checkpoint instead, which costs no download unless they store it.
func (all driveStates) refusedDisks() (list []drive.Drive) {
	for _, p := range all {
		if !isBucket(p.d) && errors.Is(p.err, retrybudget.ErrSpent) {
			list = append(list, p.d)
		}
	}
	return list
}
