package config

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func parsed(t *testing.T, text string) Config {
	t.Helper()
	c, err := Parse([]byte(text), func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A node's own values win, even where they are the default, and take with them what belongs to them.
func TestOwnValuesWin(t *testing.T) {
	shared, err := Shared{}.Change(map[string]string{
		"s3.listen": ":9000", "s3.region": "eu", "tls.mode": "own", "tls.names": "a.example, 192.0.2.1", "console.life": "24h",
		"export": `[{path = "/a"}]`, "notify.email.to": "a@example.org", "notify.email.from": "b@example.org",
		"notify.email.server": "smtps://mail", "notify.email.user": "u", "notify.email.password_file": "/pw",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for own, want := range map[string]map[string]string{
		"":                        {"s3.listen": ":9000", "tls.names": `["a.example", "192.0.2.1"]`, "console.life": "24h"},
		"[s3]\nlisten = \"auto\"": {"s3.listen": "auto", "s3.region": "eu"},
		"[tls]\nmode = \"own\"":   {"tls.names": `["a.example", "192.0.2.1"]`},
		"[tls]\nmode = \"off\"":   {"tls.mode": "off", "tls.names": "[]"},
		"export = []":             {"export": "[]"},
		"[notify.email]\nto = [\"c@example.org\"]\nfrom = \"c@example.org\"\nserver = \"smtps://other\"": {"notify.email.password_file": ""},
	} {
		c, err := parsed(t, own).With(shared)
		if err != nil {
			t.Errorf("%q: %v", own, err)
		}
		for key, text := range want {
			if got := c.Text(key); got != text {
				t.Errorf("%q: %s is %q, want %q", own, key, got, text)
			}
		}
	}

	// What does not go with the node's own values costs that table, and never its TLS.
	c, err := parsed(t, "[console]\nidle = \"48h\"").With(shared)
	if !errors.Is(err, fsapi.Invalid) || c.TLS.Mode != "own" || c.Validate() != nil {
		t.Errorf("tls.mode is %s: %v, %v", c.TLS.Mode, err, c.Validate())
	}
	if c, err := Default().With(Shared{"s3.later": "1", "s3.region": "eu"}); err != nil || c.S3.Region != "eu" {
		t.Errorf("with a key of a newer release: %v", err)
	}
}

func TestChangeRefuses(t *testing.T) {
	for setting, want := range map[string]string{
		"s3=off":                          "is a table",
		"nbd.socket=false":                "setting of one machine",
		"nothing=1":                       "unknown key",
		"s3.listen.x=1":                   "unknown key",
		"nfs.locks=maybe":                 "true or false",
		"tls.names=a":                     "tls.mode is off",
		"export=/photos":                  "--file",
		`export=[{pth = "/"}]`:            "did you mean export.path",
		`export=[{path = ""}]`:            "is missing",
		"export=[]\nother = 1":            "--file",
		"notify.webhook.1.url=http://x/y": "set as a whole",
	} {
		key, value, _ := strings.Cut(setting, "=")
		if _, err := (Shared{}).Change(map[string]string{key: value}, nil); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", setting, err, want)
		}
	}
}

// Whatever is accepted means the same after it was stored, and nothing in it is expanded.
func FuzzShared(f *testing.F) {
	keys := SharedKeys()
	for key, value := range map[string]string{
		"s3.domains": "a, b", "http.hosts": "\xf4", "s3.region": "${HOME}", "nfs.memory": "4200001", "nfs.grace": "1500ms", "oidc.policies": `["~/\u007f<\"", "${X}"]`,
		"export": `[{path = "/a b", clients = ["*"], uid = 7}]`, "webhook": `[{name = "a", url = "https://a/$${b}"}]`,
	} {
		f.Add(uint8(slices.Index(keys, key)), value)
	}
	f.Fuzz(func(t *testing.T, n uint8, value string) {
		key, typed := keys[int(n)%len(keys)], Default()
		s, err := Shared{}.Change(map[string]string{key: value}, nil)
		if err != nil {
			return
		}
		stored, err := Default().With(s)
		if err := errors.Join(err, typed.set(key, value)); err != nil {
			t.Fatal(err)
		}
		if got, want := stored.field(key).Interface(), typed.field(key).Interface(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s=%q has become %v, not %v", key, value, got, want)
		}
	})
}

func TestReopens(t *testing.T) {
	was, err := Default().With(Shared{"tls.mode": "own"})
	if err != nil {
		t.Fatal(err)
	}
	for change, want := range map[string]string{
		"tls.names=a":           "",
		`export=[{path = "/"}]`: "",
		"notify.level=info":     "",
		"tls.mode=off":          "rest s3 webdav",
		"s3.region=eu":          "s3",
		"console.enabled=false": "rest",
		"rest.listen=off":       "rest s3 webdav nfs", // they are auto
		"nbd.listen=:10809":     "nbd",
	} {
		key, value, _ := strings.Cut(change, "=")
		s := Shared{"tls.mode": "own"}
		s[key] = value
		now, err := Default().With(s)
		got := slices.DeleteFunc(Doors(), func(door string) bool { return !Reopens(door, &was, &now) })
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s reopens %v (%v), want %q", change, got, err, want)
		}
	}
}

func TestLiveReportsFollowers(t *testing.T) {
	l := NewLive(Default())
	stop := l.Follow(func(_ context.Context, now *Config) error {
		if now.S3.Region == "bad" {
			return fsapi.Busy
		}
		return nil
	})
	for _, region := range []string{"bad", "good", "bad"} {
		if l.Set(t.Context(), Shared{"s3.region": region}); (l.Trouble() != nil) != (region == "bad") || l.Now().S3.Region != region {
			t.Errorf("%s: %v", region, l.Trouble())
		}
	}
	if stop(); l.Trouble() != nil {
		t.Errorf("a follower that has stopped: %v", l.Trouble())
	}
}

// A node of an earlier release refuses a shared export with a key that it does not know.
func TestSharedExportOmitsUnusedKey(t *testing.T) {
	for _, key := range []string{"", "manage_gids = true"} {
		c := parsed(t, "[[export]]\npath = \"/\"\n"+key)
		if text := c.Text("export"); !strings.HasSuffix(text, strings.TrimSuffix("any_port = false, "+key, ", ")+"}]") {
			t.Errorf("%q is shared as %s", key, text)
		}
	}
}
