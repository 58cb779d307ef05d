package checkpoint

import (
	"context"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// probeResult caches whether a drive that no storage policy names already has metadata.
type probeResult struct {
	has   bool
	retry time.Time // when to probe again; zero if the result is final
}

// The timeout of a probe, and the delay after a failed one.
const (
	probeTimeout = 5 * time.Second
	probePause   = time.Minute
)

// driveSelector decides which drives receive the metadata. Guarded by Shipper.logMu.
type driveSelector struct {
	drives  func() []drive.Drive                      // Options.Drives
	unnamed func(drive.Drive) (unnamed, certain bool) // Options.Unnamed
	probes  map[fsapi.DriveID]probeResult
}

// hasCopy reports whether a drive has, or was given, metadata.
func (s *driveSelector) hasCopy(ctx context.Context, d drive.Drive, current driveStates) bool {
	id := d.Info().ID
	p, probed := s.probes[id]
	if current[id] != nil {
		p = probeResult{has: true}
	} else if !probed || !p.retry.IsZero() && time.Now().After(p.retry) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		p = probeResult{}
		if d.List(ctx, Prefix, "", func(drive.Blob) error { p.has = true; return io.EOF }) != nil {
			p.retry = time.Now().Add(probePause)
		}
	}
	s.probes[id] = p
	return p.has
}

// selectDrives returns the drives that receive the metadata, and which are certainly unnamed (see Options). An unnamed
// drive is selected only if it already has a copy or all drives are unnamed.
func (s *driveSelector) selectDrives(ctx context.Context, current driveStates) (drives []drive.Drive, unnamed map[fsapi.DriveID]bool) {
	all := s.drives()
	if s.unnamed == nil {
		return all, nil
	}
	unnamed = map[fsapi.DriveID]bool{}
	for _, d := range all {
		if is, certain := s.unnamed(d); is {
			unnamed[d.Info().ID] = certain
		}
	}
	if len(unnamed) == len(all) { // the metadata must be somewhere
		return all, nil
	}
	for _, d := range all {
		if _, is := unnamed[d.Info().ID]; !is || s.hasCopy(ctx, d, current) {
			drives = append(drives, d)
		}
	}
	return drives, unnamed
}
