package frame

// ProbeBytes is the length of the scratch buffer of Compressor.For.
const ProbeBytes = 2 * probeSize

// For returns c, or a Compressor that needs no scratch buffer and does nothing if src is large and c would give up on it.
func (c *Compressor) For(scratch, src []byte) Compressor {
	if c.undivided.codec != CodecNone && len(src) >= 8*probeSize && !c.looksCompressible(scratch, src) {
		return Compressor{}
	}
	return *c
}
