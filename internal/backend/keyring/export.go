package keyring

import "time"

// Export returns all keys but the master keys, unwrapped, and their generation, for another machine's memory.
// They must travel only over a connection that is encrypted. The caller owns the slice.
func (k *Keyring) Export() (plain []byte, generation uint64) {
	s := *k.state.Load()
	s.masters = nil
	return encodeBody(&s), s.generation
}

// Import builds a read-only keyring, without a file or wrappings, from the result of Export. The caller may
// wipe plain afterwards. It returns fsapi.Corrupt for malformed input.
func Import(plain []byte, generation uint64) (*Keyring, error) {
	s, err := decodeBody(plain)
	if err != nil {
		return nil, err
	}
	s.generation = generation
	k := &Keyring{envelope: &envelope{}, last: generation, now: time.Now}
	k.state.Store(s)
	return k, nil
}
