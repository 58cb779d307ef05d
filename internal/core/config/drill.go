package config

import "time"

// Drill is [drill].
type Drill struct {
	Every    time.Duration `toml:"every" doc:"Time between drills. The first one runs an hour after the start at the latest. 0: never."`
	Without  []string      `toml:"without" doc:"What scheduled drills treat as lost, all at once: drives, nodes or 'machine'. Empty: the machine, each node and each disk in turn."`
	Sample   Size          `toml:"sample" doc:"About how much file content a drill reads. The records of all files are always checked."`
	Download Size          `toml:"download" doc:"Maximum that a scheduled drill downloads from buckets. Its result lists the checks that it skipped to stay within this. A drill that you start has no limit."`
}

func defaultDrill() Drill {
	return Drill{Every: 7 * 24 * time.Hour, Sample: 256 << 20, Download: 2 << 30}
}

func (d *Drill) validate() error {
	switch {
	case d.Every != 0 && (d.Every < time.Second || d.Every > 365*24*time.Hour):
		return refuse("drill.every", "is %v: want 0, or 1s to 8760h", d.Every)
	case d.Sample < 1<<20:
		return refuse("drill.sample", "is %v: want at least 1MiB", d.Sample)
	case d.Download < 0:
		return refuse("drill.download", "is %v: want 0 or more", d.Download)
	}
	return nil
}
