package csi

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestParameters(t *testing.T) {
	p, err := parseParameters(map[string]string{"protocol": "9p", "copies": "hot:2,cold:1", "trash": "7d", "csi.storage.k8s.io/pvc/name": "data"}, map[string]string{"trash": "off"}, "kubernetes")
	if err != nil || p.Protocol != "9p" || p.Volume != "kubernetes" || p.mode() != 0o777 || p.Policy != "copies=hot:2,cold:1 trash=off" || p.For["pvc/name"] != "data" {
		t.Errorf("%+v, %v", p, err)
	}
	for name, value := range map[string]string{
		"x": "1", "volume": "a/b", "protocol": "smb", "onDelete": "no", "mode": "rwx", "uid": "-1", "compression": "s2 trash=off", "copies": "hot:99",
	} {
		if _, err := parseParameters(map[string]string{name: value}, nil, "kubernetes"); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%s=%s: %v", name, value, err)
		}
	}
	if _, err := parseParameters(nil, map[string]string{"protocol": "9p"}, "kubernetes"); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("the protocol can change: %v", err)
	}
}

func TestID(t *testing.T) {
	long := strings.Repeat("ä/", 43)
	a, err := newID("kubernetes", long)
	b, err2 := newID("kubernetes", long+"x")
	if err != nil || err2 != nil || a == b || len(a.String()) > maxIDLen {
		t.Errorf("%v, %v; %v, %v", a, err, b, err2)
	}
	if back, err := parseID(a.String()); back != a || err != nil {
		t.Errorf("%v came back as %v, %v", a, back, err)
	}
	for _, text := range []string{"", "a", "/a", "a/", "a/..", "a/../b", "a/b/c", "a/.csi"} {
		if _, err := parseID(text); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCapacityRange(t *testing.T) {
	for _, c := range []struct {
		b    capacityRange
		disk bool
		from *contentSource
		want int64 // -1: fsapi.Range
	}{
		{capacityRange{}, false, nil, 0},
		{capacityRange{}, true, nil, defaultDiskSize},
		{capacityRange{5000, 0}, true, nil, 8192},
		{capacityRange{5000, 6000}, true, nil, -1},
		{capacityRange{0, 8192}, false, nil, 8192},
		{capacityRange{}, true, &contentSource{size: 4096}, 4096},
		{capacityRange{4096, 0}, false, &contentSource{size: 8192}, -1},
	} {
		got, err := c.b.chooseSize(c.disk, c.from)
		if err != nil {
			got = -1
		}
		if got != c.want || got == -1 && !errors.Is(err, fsapi.Range) {
			t.Errorf("%+v: %d, %v", c, got, err)
		}
	}
}
