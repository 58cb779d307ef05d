//go:build linux

package model

import (
	"bytes"
	"fmt"
	"os"
)

// formatOf returns the stored format with which a seed's store begins, and whether its story upgrades it. The default
// volume of an upgraded store has SHA-256 and frames of both versions, and later volumes have the fastest hash.
func formatOf(seed int) (format int, upgraded bool) {
	switch seed % 7 {
	case 1, 5:
		return 14, true
	case 4:
		return 14, false
	}
	return 0, false
}

// formatConfig is the first line of each machine's configuration.
func (w *world) formatConfig() string { return fmt.Sprintf("data.max_format = %d\n", w.format) }

// upgrade restarts one machine after the other without a limit on the format.
func upgrade(w *world, _ step) error {
	if w.format == 0 {
		return errSkip
	}
	limit := []byte(w.formatConfig())
	w.format = 0
	for i, m := range w.nodes {
		config, err := os.ReadFile(m.config())
		if err != nil {
			return err
		}
		if err := os.WriteFile(m.config(), bytes.TrimPrefix(config, limit), 0o600); err != nil {
			return err
		}
		if err := restart(w, step{n: i, how: "stop"}); err != nil {
			return err
		}
	}
	return nil
}
