package main

import (
	"os"
	"slices"
	"testing"
)

func TestChartIsCurrent(t *testing.T) {
	want, err := chart("../results")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("../../docs/speed.svg"); err != nil || string(got) != want {
		t.Errorf("docs/speed.svg does not show bench/results: run make docs (%v)", err)
	}
}

func TestRounded(t *testing.T) {
	for ratio, want := range map[float64]string{0.493: "0.49", 9.96: "10", 99.7: "100", 141.4: "141"} {
		if got := rounded(ratio); got != want {
			t.Errorf("%v: got %s, want %s", ratio, got, want)
		}
	}
}

func TestRatios(t *testing.T) {
	for table, want := range map[string][]bar{
		"  Strake  MinIO  Garage  to the best peer  ≥ 1.1\n" +
			"peak memory, MiB  400  800  100  4.00 ×\n" +
			"HEAD /s  90  30  180  0.50 ×  MISS\n": {{"HEAD", 0.5}, {"peak memory", 0.25}},
		"measure  strake  JuiceFS  unit  \n" +
			"fsync-latency  400  200  µs  \n" +
			"cpu-write  -  -  s/GiB  \n" +
			"fetch-rand-read  20  40  KiB  \n" +
			"create  30  10  files/s  \n" +
			"JuiceFS: a note\n": {{"create small files", 3}, {"write and fsync", 0.5}},
	} {
		if _, got, err := parse(table); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, %v; want %v", table, got, err, want)
		}
	}
	if _, _, err := parse("measure  JuiceFS  strake  unit\n"); err == nil {
		t.Error("a table that does not begin with Strake was accepted")
	}
}
