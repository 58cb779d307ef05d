package volumes

import (
	"cmp"
	"runtime"

	"golang.org/x/sys/cpu"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// chooseCipher returns the cipher of a new volume. An empty name means the configured one.
func (o *Options) chooseCipher(name string) (fsapi.Cipher, error) {
	if name = cmp.Or(name, o.Config.Volume.Cipher); name == config.AutoCipher {
		return fastestCipher(), nil
	}
	return fsapi.ParseCipher(name)
}

// ReplicaCipher returns the cipher of a new site replica. It seals chunks with keys of its own, so only whether it is
// encrypted follows the source.
func (vs *Table) ReplicaCipher(source fsapi.Cipher) fsapi.Cipher {
	if source == fsapi.CipherNone {
		return source
	}
	if c, err := vs.o.chooseCipher(""); err == nil && c != fsapi.CipherNone {
		return c
	}
	return fastestCipher()
}

// fastestCipher chooses a cipher by the features of this processor, less those that GODEBUG turns off. Go's AES-GCM
// needs all the features named here, and is many times slower than ChaCha20 if one is missing.
func fastestCipher() fsapi.Cipher {
	amd64 := runtime.GOARCH == "amd64" && cpu.X86.HasAES && cpu.X86.HasPCLMULQDQ && cpu.X86.HasSSE41 && cpu.X86.HasSSSE3
	if amd64 || cpu.ARM64.HasAES && cpu.ARM64.HasPMULL {
		return fsapi.CipherAES256GCM
	}
	return fsapi.CipherXChaCha20
}
