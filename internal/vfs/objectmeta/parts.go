package objectmeta

// MaxParts limits the parts of an object, as at AWS.
const MaxParts = 10_000

// Part describes one part of a multipart object, or a run of equal parts.
type Part struct {
	Number    int       `json:"n,omitempty"` // 0: the previous number plus one
	Size      int64     `json:"size"`
	Sum       *Checksum `json:"sum,omitempty"`
	RunLength int       `json:"times,omitempty"` // length of the run; 0: one
}

// PackParts run-length encodes parts, because 10,000 separate entries would not fit in a record.
func PackParts(parts []Part) (list []Part) {
	for _, p := range parts {
		if n := len(list); n > 0 && p.Number == 0 && p.Sum == nil && list[n-1].Sum == nil && list[n-1].Size == p.Size {
			list[n-1].RunLength = max(list[n-1].RunLength, 1) + max(p.RunLength, 1)
			continue
		}
		list = append(list, p)
	}
	return list
}

// withoutSums drops the checksums of parts and packs the result.
func withoutSums(parts []Part) []Part {
	list := make([]Part, len(parts))
	for i, p := range parts {
		p.Sum = nil
		list[i] = p
	}
	return PackParts(list)
}

// mergeParts returns a single part with the total size.
func mergeParts(parts []Part) []Part { return []Part{{Size: TotalSize(parts)}} }

// TotalSize returns the bytes of all parts.
func TotalSize(parts []Part) (n int64) {
	for _, p := range parts {
		n += p.Size * int64(max(p.RunLength, 1))
	}
	return n
}

// ExpandParts returns the record's parts individually, each with its number.
func (r *Record) ExpandParts() (list []Part) {
	number := 0
	for _, p := range r.Parts {
		for range max(p.RunLength, 1) {
			if len(list) == MaxParts { // the record was edited by hand
				return list
			}
			if number++; p.Number != 0 {
				number = p.Number
			}
			list = append(list, Part{Number: number, Size: p.Size, Sum: p.Sum})
			p.Number = 0
		}
	}
	return list
}
