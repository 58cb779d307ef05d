package s3

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// signer returns the user of an access key, or of temporary credentials if token is set, once verify has accepted
// their secret. It slows down wrong signatures: see iam.Guard.
func signer(ctx context.Context, users *iam.Table, from, keyID, token string, verify func(secret string) error) (*iam.Identity, error) {
	guard, attempt := users.Guard(), iam.Attempt{From: from, Name: keyID}
	secret, user, err := users.Key(keyID)
	if token != "" {
		secret, user, err = users.Session(token, keyID)
	}
	switch {
	case errors.Is(err, fsapi.TimedOut): // this node's copy of the users is not current
		return nil, err
	case err != nil && token != "":
		return nil, guard.Reject(ctx, from, apiErrorf("InvalidToken", "The provided token is malformed or otherwise invalid: %v", err))
	case err != nil:
		return nil, guard.Reject(ctx, from, apiErrorf("InvalidAccessKeyId", "The AWS Access Key Id you provided does not exist in our records."))
	}
	guessable := user.Guessable(secret)
	if guessable {
		if err := guard.Admit(attempt); err != nil {
			return nil, err
		}
	}
	switch err := verify(secret); {
	case err == nil:
	case toAPIError(err).Code != "SignatureDoesNotMatch":
		return nil, err
	case guessable:
		return nil, guard.Failed(ctx, attempt, err)
	default:
		return nil, guard.Reject(ctx, from, err)
	}
	if guessable {
		guard.Passed(from)
	}
	return user, nil
}
