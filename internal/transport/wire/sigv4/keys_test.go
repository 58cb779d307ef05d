package sigv4

import "testing"

// TestKeysFollowTheSecret: a signing key that is remembered does not outlive its secret.
func TestKeysFollowTheSecret(t *testing.T) {
	r := request(t, "GET", "https://examplebucket.s3.amazonaws.com/test.txt", nil,
		"Range", "bytes=0-9", "X-Amz-Date", "20130524T000000Z", "X-Amz-Content-Sha256", hashed(nil),
		"Authorization", signed("host;range;x-amz-content-sha256;x-amz-date", "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"))
	var keys Keys
	for i, secret := range []string{"other", exampleSecret, exampleSecret, "other", exampleSecret} {
		s, err := Parse(r)
		if err != nil {
			t.Fatal(err)
		}
		s.Keys = &keys
		if err := s.Verify(r, secret, exampleTime()); (err == nil) != (secret == exampleSecret) {
			t.Errorf("request %d, with the secret %s: %v", i, secret, err)
		}
	}
}
