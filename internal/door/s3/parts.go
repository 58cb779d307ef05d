package s3

// partRecord describes one part of a multipart object, or a run of equal parts.
type partRecord struct {
	Number int        `json:"n,omitempty"` // 0: the previous number plus one
	Size   int64      `json:"size"`
	Sum    *sumRecord `json:"sum,omitempty"`
	Times  int        `json:"times,omitempty"` // length of the run; 0: one
}

// packParts run-length encodes parts, because 10,000 separate entries would not fit in a record.
func packParts(parts []partRecord) (list []partRecord) {
	for _, p := range parts {
		if n := len(list); n > 0 && p.Number == 0 && p.Sum == nil && list[n-1].Sum == nil && list[n-1].Size == p.Size {
			list[n-1].Times = max(list[n-1].Times, 1) + max(p.Times, 1)
			continue
		}
		list = append(list, p)
	}
	return list
}

// withoutSums drops the checksums of parts and packs the result.
func withoutSums(parts []partRecord) []partRecord {
	list := make([]partRecord, len(parts))
	for i, p := range parts {
		p.Sum = nil
		list[i] = p
	}
	return packParts(list)
}

// mergeParts returns a single part with the total size.
func mergeParts(parts []partRecord) []partRecord {
	one := partRecord{}
	for _, p := range parts {
		one.Size += p.Size * int64(max(p.Times, 1))
	}
	return []partRecord{one}
}

// expandParts returns the record's parts individually, each with its number.
func (r *record) expandParts() (list []partRecord) {
	number := 0
	for _, p := range r.Parts {
		for range max(p.Times, 1) {
			if len(list) == maxParts { // the record was edited by hand
				return list
			}
			if number++; p.Number != 0 {
				number = p.Number
			}
			list = append(list, partRecord{Number: number, Size: p.Size, Sum: p.Sum})
			p.Number = 0
		}
	}
	return list
}
