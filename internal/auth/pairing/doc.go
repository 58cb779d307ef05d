// Package pairing lets a device and a server authenticate each other by a short code that a person carries from the
// server to the device.
//
// It defines the format of codes, tracks the unused ones, and verifies the server's certificate for a device.
// It must not depend on HTTP, users or access keys. It stores nothing and starts no goroutine.
//
// # The protocol
//
// A code has 20 characters of Crockford's base 32: a random secret (50 bits), a tag (40 bits) and two check characters.
// The tag is HMAC-SHA-256 of the server's identity under the secret, truncated. The identity says how to verify the
// server's certificate.
//
//  1. The device asks each server that it finds for its identity, and sends nothing that derives from the code.
//  2. It keeps an identity that matches the tag, and connects by TLS under that identity.
//  3. Only then does it send the secret, for which it gets an access key, once.
//
// A cluster's invite pins the authority by its whole hash, which is too long to type. A truncated hash could be
// attacked at leisure, since the authority is public. A tag under a fresh secret cannot: an impostor has nothing to test
// guesses against, and each identity that it offers passes with a probability of 2^-40. One that repeats the real
// identity fails the handshake. Whoever sees the code before it is used can use it, or pose as the server.
package pairing
