// Package keyring stores the secret keys of a store: the store key, and for each encrypted volume a chunk ID
// key and versioned data keys. All of them are random.
//
// The file uses envelope encryption. A random master key encrypts the keys, and is stored in one or more
// wrappings, which are like the key slots of LUKS. Each wrapping is opened by one key-encryption key (KEK): a
// password through Argon2id (RFC 9106), a key file, or a key in an external service (Wrapper). FORMAT.md
// specifies the file.
//
// It owns: the keyring file, its wrappings, password changes, key versions and the sources of passwords. It
// must not know the encrypted data, anything of a volume but its ID and algorithms, or the protocols of key
// services (keyring/kms).
//
// Concurrency: readers load an immutable state without a lock. Keyring.change serializes changes, and is held
// while the file is written and during requests to a key service. The package starts no goroutines.
package keyring
