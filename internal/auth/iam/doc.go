// Package iam says who makes a request, and what they may do.
//
// It owns: users, groups, passwords, second factors, access keys, access policies and shared folders with their records, how secrets
// are kept, the language of policies and its evaluation, temporary credentials, and what
// slows down those who guess. It must not know protocols, paths' contents or doors: these
// name an action and a resource, as S3 does, and every door that people sign in to asks
// here, so that what a policy refuses at one door another does not give.
//
// The language is that of AWS identity and bucket policies. Nothing is allowed unless a
// statement allows it, and a statement that denies wins over all that allow.
//
// # Records
//
// Settings of the metadata hold a record of JSON each: iam/user/NAME, iam/group/NAME,
// iam/policy/NAME and iam/key/ID. The secret of a key is sealed with AES-256-GCM under a
// key of its own: HKDF-SHA-256 of the store key with a random salt of 16 bytes and the
// info "strake access key v1". The record holds the salt and then the ciphertext; the
// key's id is authenticated with it. The key of a paired device has its kind in the field device,
// and its name in note. A release that drops that field leaves an ordinary key with the same rights.
//
// iam/limited-key/ID is a key with a policy that must allow, too, and with the time at which its user was
// created. Releases that do not know it refuse the key. An imported user or group has the field imported; a
// release that drops it only keeps later imports from changing the record. Policies are stored in the
// language that every release reads: see Adapt.
//
// iam/import-mark/KIND/NAME holds the source of an imported item, and an HMAC under the store key of what the import
// left. It gives no rights, and releases that do not know it ignore it.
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
// iam/bound-share/ID is a share with the inode number and the birth time of its folder, whose path at that time
// it has, too. Releases that do not know it allow less.
//
// Keys and shares have their Issuer in the field issuer. A release that drops it leaves a right that is its user's own.
//
// Temporary credentials are not recorded. Their sealed token names the issuing key by its id and
// the salt of its secret. A token without a key ends with the user's field key_revoked.
//
// The package starts no goroutine.
package iam
