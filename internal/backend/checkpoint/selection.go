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
	hasMetadata bool
	retry       time.Time // when to probe again; zero if the result is final
}

// The timeout of a probe, and the delay after a failed one.
const (
	probeTimeout = 5 * time.Second
	probePause   = time.Minute
)

// driveSelector decides which drives receive the metadata. Guarded by Shipper.logMu.
type driveSelector struct {
	drives         func() []drive.Drive                     // Options.Drives
	unusedByPolicy func(drive.Drive) (unused, certain bool) // Options.UnusedByPolicy
	probes         map[fsapi.DriveID]probeResult
}

// hasCopy reports whether a drive has, or was given, metadata.
func (s *driveSelector) hasCopy(ctx context.Context, d drive.Drive, current driveStates) bool {
	id := d.Info().ID
	p, probed := s.probes[id]
	if current[id] != nil {
		p = probeResult{hasMetadata: true}
	} else if !probed || !p.retry.IsZero() && time.Now().After(p.retry) {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		p = probeResult{}
		if d.List(ctx, Prefix, "", func(drive.Blob) error { p.hasMetadata = true; return io.EOF }) != nil {
			p.retry = time.Now().Add(probePause)
		}
	}
	s.probes[id] = p
	return p.hasMetadata
}

// selectDrives returns the drives that receive the metadata, and which are certainly unused (see Options). An unused
// a drive is selected only if it already has a copy or there is no other.
func (s *driveSelector) selectDrives(ctx context.Context, current driveStates) (drives []drive.Drive, unused map[fsapi.DriveID]bool) {
	all := s.drives()
	if s.unusedByPolicy == nil {
		return all, nil
	}
	unused = map[fsapi.DriveID]bool{}
	for _, d := range all {
		if is, certain := s.unusedByPolicy(d); is {
			unused[d.Info().ID] = certain
		}
	}
	if len(unused) == len(all) { // the metadata must be somewhere
		return all, nil
	}
	for _, d := range all {
		if _, is := unused[d.Info().ID]; !is || s.hasCopy(ctx, d, current) {
			drives = append(drives, d)
		}
	}
	return drives, unused
}
