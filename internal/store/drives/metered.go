package drives

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
)

// Metered returns d with the bytes that are written to it and read from it added to bytes.
func Metered(d drive.Drive, bytes *atomic.Int64) drive.Drive { return meteredDrive{d, bytes} }

type meteredDrive struct {
	drive.Drive
	bytes *atomic.Int64
}

var _ drive.BatchDeleter = meteredDrive{}

// Meter is Metered for several drives.
func Meter(drives []drive.Drive, bytes *atomic.Int64) []drive.Drive {
	list := make([]drive.Drive, len(drives))
	for i, d := range drives {
		list[i] = meteredDrive{d, bytes}
	}
	return list
}

// Create implements drive.Drive.
func (m meteredDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := m.Drive.Create(ctx, name, size)
	if err != nil {
		return nil, err
	}
	return meteredWriter{w, m.bytes}, nil
}

// ReadAt implements drive.Drive.
func (m meteredDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	n, err := m.Drive.ReadAt(ctx, name, off, p)
	m.bytes.Add(int64(n))
	return n, err
}

// DeleteMany implements drive.BatchDeleter.
func (m meteredDrive) DeleteMany(ctx context.Context, names []string) error {
	return drive.DeleteMany(ctx, m.Drive, names)
}

type meteredWriter struct {
	drive.Writer
	bytes *atomic.Int64
}

// Write implements drive.Writer.
func (w meteredWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.bytes.Add(int64(n))
	return n, err
}

// reportInterval is the pause between the progress reports of Reporting.
const reportInterval = 200 * time.Millisecond

// Reporting runs work, which counts bytes, and reports the count periodically and once at the end.
// report is called by one goroutine at a time; its error cancels the work.
func Reporting(ctx context.Context, report func(bytes int64) error, work func(ctx context.Context, bytes *atomic.Int64) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var bytes atomic.Int64
	var reportErr error // owned by the goroutine until reports.Wait returns
	done := make(chan struct{})
	var reports sync.WaitGroup
	reports.Go(func() {
		for reportErr == nil {
			select {
			case <-done:
				return
			case <-time.After(reportInterval):
				reportErr = report(bytes.Load())
			}
		}
		cancel()
	})
	err := work(ctx, &bytes)
	close(done)
	reports.Wait()
	if err == nil && reportErr == nil {
		reportErr = report(bytes.Load())
	}
	return errors.Join(reportErr, err)
}
