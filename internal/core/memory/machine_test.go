package memory

import (
	"testing"
	"testing/fstest"

	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/units"
)

func TestDefaultFollowsTheMachine(t *testing.T) {
	const large, none = "MemTotal:       16777216 kB\nMemFree: 1 kB\n", "9223372036854771712\n"
	v2 := []mountinfo.Mount{{Type: "cgroup2", Root: "/", At: "/cg"}}
	v1 := func(root string) []mountinfo.Mount {
		return []mountinfo.Mount{{Type: "cgroup2", Root: "/", At: "/unified"}, {Type: "cgroup", Root: root, At: "/cg", Super: []string{"rw", "memory"}}}
	}
	for _, c := range []struct {
		name, meminfo, groups string
		mounts                []mountinfo.Mount
		files                 map[string]string
		mib                   units.Size
		byCgroup              bool
	}{
		{"not Linux", "", "", nil, nil, 768, false},
		{"large", large, "0::/a\n", v2, map[string]string{"a/memory.max": "max\n"}, 768, false},
		{"Raspberry Pi", "MemTotal: 440320 kB\n", "0::/\n", v2, nil, 215, false},
		{"too small", "MemTotal: 131072 kB\n", "", nil, nil, 144, false},
		{"container", large, "0::/\n", v2, map[string]string{"memory.max": "268435456\n"}, 192, true},
		{"large container", large, "0::/\n", v2, map[string]string{"memory.max": "4294967296\n"}, 768, false},
		{"slice", large, "0::/a/b\n", v2, map[string]string{"a/memory.max": "268435456\n", "a/b/memory.max": "536870912\n"}, 192, true},
		{"MemoryHigh", large, "0::/a\n", v2, map[string]string{"a/memory.max": "max\n", "a/memory.high": "536870912\n"}, 384, true},
		{"outside the namespace", large, "0::/../a\n", v2, map[string]string{"memory.max": "268435456\n"}, 768, false},
		{"v1 unlimited", large, "4:memory:/a\n0::/\n", v1("/"), map[string]string{"a/memory.limit_in_bytes": none}, 768, false},
		{"v1 nested", large, "5:cpu:/c\n4:memory:/a/b\n", v1("/"), map[string]string{"a/memory.limit_in_bytes": "268435456\n", "a/b/memory.limit_in_bytes": none}, 192, true},
		{"v1 pod", large, "4:memory:/pod/x\n", v1("/pod/x"), map[string]string{"memory.limit_in_bytes": none, "memory.stat": "rss 1\nhierarchical_memory_limit 536870912\n"}, 384, true},
		{"v1 of another group", large, "4:memory:/pod/xy\n", v1("/pod/x"), map[string]string{"memory.limit_in_bytes": "268435456\n"}, 768, false},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte(c.meminfo)}, "proc/self/cgroup": {Data: []byte(c.groups)}}
		for name, text := range c.files {
			root["cg/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
		if limit, by := readMachine(root, c.mounts).Default(); limit != c.mib<<20 || by != c.byCgroup {
			t.Errorf("%s: %v, by the control group: %v; want %d MiB, %v", c.name, limit, by, c.mib, c.byCgroup)
		}
	}
}
