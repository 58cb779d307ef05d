package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCollect(t *testing.T) {
	t.Setenv("GOFLAGS", "") // -race, from `make race`, needs cgo, which collect turns off
	own, err := os.ReadFile("../../../LICENSE")
	if err != nil {
		t.Fatal(err)
	}
	apache := string(own)
	const gpl = `This program is free software: you can redistribute it and/or modify it under the terms of the GNU General Public
License as published by the Free Software Foundation, either version 3 of the License, or (at your option) any later version.`
	for _, c := range []struct {
		name  string
		files map[string]string
		want  []string // in the list or the texts
		fails string
	}{
		{
			name:  "licence and notice",
			files: map[string]string{"lib/LICENSE.txt": apache, "lib/NOTICE": "Made by Example.", "lib/unused/LICENSE": gpl},
			want:  []string{"example.org/lib\tv1.2.3\tApache-2.0\n", "TERMS AND CONDITIONS", "Made by Example.", "std\tgo1.", "The Go Authors"},
		},
		{
			name:  "embedded in the main module",
			files: map[string]string{"lib/LICENSE": apache, "pages/chart/LICENSE": apache},
			want:  []string{"example.org/app: pages/chart/LICENSE"},
		},
		{name: "none", files: map[string]string{"lib/NOTICE": "Made by Example."}, fails: "example.org/lib v1.2.3 has no licence"},
		{name: "unknown", files: map[string]string{"lib/LICENSE": "Free for use on weekdays."}, fails: "unknown licence"},
		{name: "incompatible", files: map[string]string{"lib/COPYING": gpl}, fails: "GPL-3.0-or-later is not allowed"},
		{name: "incompatible in a subdirectory", files: map[string]string{"lib/LICENSE": apache, "lib/used/LICENSE": gpl}, fails: "used/LICENSE"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			write(t, c.files)
			write(t, map[string]string{
				"go.mod":               "module example.org/app\ngo 1.26\nrequire example.org/lib v1.2.3\nreplace example.org/lib => ./lib\n",
				"app.go":               "package app\nimport (\"embed\"; _ \"example.org/lib/used\")\n//go:embed pages\nvar pages embed.FS\n",
				"pages/chart/chart.js": "",
				"lib/go.mod":           "module example.org/lib\n",
				"lib/used/used.go":     "package used\n",
			})
			list, texts, err := collect("linux/amd64", ".")
			if (err != nil) != (c.fails != "") || err != nil && !strings.Contains(err.Error(), c.fails) {
				t.Fatalf("error %v, want %q", err, c.fails)
			}
			for _, want := range c.want {
				if !strings.Contains(list+texts, want) {
					t.Errorf("%q is missing; the list is:\n%s", want, list)
				}
			}
		})
	}
}

func write(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
