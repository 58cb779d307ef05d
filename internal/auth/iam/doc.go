// Package iam authenticates users and evaluates their access policies.
//
// It stores users, groups, passwords, second factors, access keys, policies and shared folders, issues
// temporary credentials, and throttles password guessing. It must not depend on protocols, doors or the
// contents of volumes. Every door describes a request as an S3 action and resource and has it evaluated here,
// so that no door allows what another refuses.
//
// A "member" is a user who is not an administrator. A "guest" is a federated user: an OpenID Connect provider
// authenticates them, and they have no user record.
//
// The policy language is that of AWS identity and bucket policies. A request is denied unless a statement
// allows it, and an explicit Deny overrides every Allow.
//
// # Records
//
// Each record is a JSON value in the metadata's settings. An earlier release may read the same records, so each
// addition below states what happens if a release ignores it.
//
// The basic records are iam/user/NAME, iam/group/NAME, iam/policy/NAME and iam/key/ID. A key's secret is sealed
// with AES-256-GCM, with the key id as additional data. The encryption key is HKDF-SHA-256 of the store key, a
// random salt of 16 bytes and the info "strake access key v1". The record holds the salt followed by the
// ciphertext. The key of a paired device has the device's kind in the field device and its name in note. A
// release that drops the field leaves an ordinary key with the same rights.
//
// iam/limited-key/ID holds a key whose own policy restricts its user's rights, and the creation time of that
// user. Releases that do not know the record refuse the key. An imported user or group has the field imported;
// dropping it only keeps later imports from updating the record. Policies are stored in a form that every
// release can parse: see Adapt.
//
// iam/import-mark/KIND/NAME holds the source of an imported item, and an HMAC of the imported values under the
// store key. It gives no rights, and releases that do not know it ignore it.
//
// iam/deleted-user/NAME holds when a user of that name was last deleted. From then on the name has
// another account (Identity.Account): NAME#, and that time in nanoseconds in base 36. Owners are
// recorded by account. iam/deleted-key/ID does the same for keys whose id was chosen, so that the
// presigned URLs of a deleted key stay dead. Releases that do not know these records ignore them.
//
// iam/password/NAME holds an Argon2id hash, sealed like a secret with the info "strake password v1".
// iam/folder-share/ID holds a folder and its recipient, from which the policy is made when the record is
// read. Both name their users with the time of creation. Releases that do not know them allow less.
//
// iam/second-factor/NAME holds a TOTP secret, sealed with the info "strake second factor v1". While it exists, the
// user's password is sealed with another info, so that releases that do not know the record refuse the password.
// iam/guest/NAME holds the issuer and subject of the guest who has that name.
//
// iam/bound-share/ID holds a share with its folder's inode number, birth time and original path. Releases that
// do not know it allow less.
//
// Keys and shares record their Issuer in the field issuer. If a release drops the field, the key or share no
// longer ends with its issuer.
//
// Temporary credentials are not recorded. Their sealed token names the issuing key by its id and
// the salt of its secret. A token without a key ends with the user's field key_revoked.
//
// The package starts no goroutine.
package iam
