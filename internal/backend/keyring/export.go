package keyring

import "time"

// Export returns all keys but the master keys, unwrapped, and their generation, for another machine's memory.
// They must travel only over a connection that is encrypted. The caller owns the slice.
func (k *Keyring) Export() (plain []byte, generation uint64) {
	s := *k.state.Load()
	s.masters = nil
	return encodeBody(&s), s.generation
}

// Import makes a keyring of what Export returned. It has no file and no wrappings, and must only be read.
// plain may be wiped afterwards. fsapi.Corrupt.
func Import(plain []byte, generation uint64) (*Keyring, error) {
	s, err := decodeBody(plain)
	if err != nil {
		return nil, err
	}
	s.generation = generation
	k := &Keyring{lock: &lock{}, last: generation, now: time.Now}
	k.state.Store(s)
	return k, nil
}
