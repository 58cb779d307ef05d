package ditto

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Plain JSON has no checksum or version, and some files are maps that cannot take another field. So a seal
// follows the value. It consists of white space, which every JSON parser skips: a newline, a serial number from
// 1, and the CRC-32C of all bytes before it. Each number is 32 binary digits, the highest first, with a space
// for 0 and a tab for 1.
const (
	numberLen = 32
	sealLen   = 1 + 2*numberLen
)

// JSON describes a file with one JSON value, which Write seals. A first copy without a seal was written by an
// earlier release or by hand, and takes precedence over the second.
func JSON(s Store, name string) File {
	return File{Store: s, Name: name, sealed: true, Valid: ValidJSON, Newer: func(second, first []byte) bool {
		serial := serialOf(first)
		return serial != 0 && serialOf(second) > serial
	}}
}

// Encode returns what Write stores for data. For a JSON file it reads the current serial number.
func (f File) Encode(data []byte) []byte {
	if !f.sealed {
		return data
	}
	first, _ := f.read(f.Name) // a damaged copy has no number
	second, _ := f.read(f.Name + Suffix)
	return Seal(data, max(serialOf(first), serialOf(second))+1)
}

// Seal returns a JSON value with a seal in place of any that it has.
func Seal(value []byte, serial uint32) []byte {
	b := appendNumber(append(bytes.Clone(Unseal(value)), '\n'), serial)
	return appendNumber(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// Unseal returns the JSON value alone. It verifies nothing.
func Unseal(data []byte) []byte { return bytes.TrimRight(data, " \t\r\n") }

func appendNumber(b []byte, n uint32) []byte {
	return append(b, strings.NewReplacer("0", " ", "1", "\t").Replace(fmt.Sprintf("%032b", n))...)
}

// serialOf returns the serial number of a seal, or 0 without one.
func serialOf(data []byte) uint32 {
	seal := data[len(Unseal(data)):]
	if len(seal) != sealLen {
		return 0
	}
	n, _ := strconv.ParseUint(strings.NewReplacer(" ", "0", "\t", "1").Replace(string(seal[1:1+numberLen])), 2, 32) // 0 after an error
	return uint32(n)
}

// ValidJSON returns fsapi.Corrupt unless data is a JSON value, followed by the right seal or at most a line end.
func ValidJSON(data []byte) error {
	if !json.Valid(data) {
		return fsapi.Errorf(fsapi.Corrupt, "malformed JSON")
	}
	if len(data)-len(Unseal(data)) > len("\r\n") && !bytes.Equal(data, Seal(data, serialOf(data))) {
		return fsapi.Errorf(fsapi.Corrupt, "bad checksum")
	}
	return nil
}
