package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// firstUser is the administrator that a new server has.
	firstUser = "admin"

	migrateKeyNote = "strake migrate"
	// migrateKeyTTL limits how long the key of a killed run stays valid. It covers the clock skew that S3 tolerates.
	migrateKeyTTL     = 15 * time.Minute
	migrateKeyRenewal = time.Minute
	// unrenewedKeyTTL is for a server before 0.14.0, which renews no keys.
	unrenewedKeyTTL = 30 * 24 * time.Hour
)

// borrowKey creates a temporary access key of an administrator, and renews it until release deletes it. One key
// serves the whole migration, because an upload ends with the key that began it.
func borrowKey(ctx context.Context, c *client.Client, clk clock.Clock, owner string) (key api.AccessKey, release func() error, err error) {
	create := func(life time.Duration) (api.AccessKey, error) {
		req := api.AccessKeyCreate{User: cmp.Or(owner, firstUser), Note: migrateKeyNote, Expires: clk.Now().Add(life)}
		return client.Invoke(ctx, c, apiv1.CreateAccessKey, req)
	}
	renew := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, migrateKeyRenewal)
		defer cancel()
		_, err := client.Invoke(ctx, c, apiv1.RenewAccessKey, api.AccessKeyRenew{ID: key.ID, Seconds: int32(migrateKeyTTL / time.Second)})
		return err
	}
	if key, err = create(migrateKeyTTL); errors.Is(err, fsapi.NotExist) {
		return key, nil, fmt.Errorf("%w: name an administrator with --owner", err)
	} else if err != nil {
		return key, nil, err
	}
	deleteExpiredKeys(ctx, c, key.Created)
	if err := renew(ctx); errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotSupported) {
		_ = deleteKey(ctx, c, key.ID) // it expires anyway
		key, err = create(unrenewedKeyTTL)
		return key, func() error { return deleteKey(ctx, c, key.ID) }, err
	}
	renewing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for clock.Sleep(renewing, clk, migrateKeyRenewal) == nil {
			_ = renew(renewing) // the key outlasts many failures; then the S3 door says that it has expired
		}
	})
	return key, func() error {
		stop()
		wg.Wait()
		return deleteKey(ctx, c, key.ID)
	}, nil
}

// deleteKey deletes an access key, even if ctx has ended.
func deleteKey(ctx context.Context, c *client.Client, id string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	_, err := client.Invoke(ctx, c, apiv1.DeleteAccessKey, api.Revoke{Name: id})
	return err
}

// deleteExpiredKeys clears away the keys of killed runs. They no longer work, so a failure does not matter.
func deleteExpiredKeys(ctx context.Context, c *client.Client, now time.Time) {
	list, _ := client.Invoke(ctx, c, apiv1.ListAccessKeys, api.AccessKeysReq{})
	for _, k := range list.Keys {
		if k.Note == migrateKeyNote && !k.Expires.IsZero() && k.Expires.Before(now) {
			_ = deleteKey(ctx, c, k.ID)
		}
	}
}
