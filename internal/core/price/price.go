// Package price has the list prices of bucket providers, and estimates what a month's use costs.
//
// It owns: the one price table of the product, and which provider a bucket's URL belongs to. It must not know how use is
// counted. It does no I/O.
package price

import (
	"fmt"
	"net/url"
	"path"
	"strings"
)

// TB is the unit of prices, in bytes. Some providers bill by 2^40 bytes, so that an estimate is up to a tenth too high.
const TB = 1e12

// List is a provider's prices for its standard storage class in its cheapest region, without taxes, discounts for
// volume, and the small free allowances of an account.
type List struct {
	ID       string // as 'strake setup --provider' takes it
	Name     string
	AsOf     string // the year, or year and month, of the oldest of these prices
	Currency string // ISO 4217

	Storage  float64 // for a TB and month
	Download float64 // for a TB
	Writes   float64 // for a million PUT and LIST requests
	Reads    float64 // for a million GET and HEAD requests

	MinTB   float64 // storage that is billed at least
	MinDays int     // for which a deleted object is still billed; Cost leaves that out
	// Downloads are free up to FreeTB, plus FreeRatio times the stored bytes.
	FreeTB, FreeRatio float64

	scheme string // of URLs without an endpoint
	host   string // pattern of its endpoints, for path.Match
}

// All returns the known providers.
func All() []List {
	return []List{
		{ID: "b2", Name: "Backblaze B2", AsOf: "2026", Currency: "USD", Storage: 6.95, Download: 10, FreeRatio: 3, host: "*.backblazeb2.com"},
		{ID: "aws", Name: "Amazon S3", AsOf: "2026", Currency: "USD", Storage: 23, Download: 90,
			Writes: 5, Reads: 0.4, scheme: "s3", host: "*.amazonaws.com"},
		{ID: "r2", Name: "Cloudflare R2", AsOf: "2026", Currency: "USD", Storage: 15, Writes: 4.5, Reads: 0.36, host: "*.r2.cloudflarestorage.com"},
		{ID: "wasabi", Name: "Wasabi", AsOf: "2026-07", Currency: "USD", Storage: 7.99, MinTB: 1, MinDays: 90, host: "*.wasabisys.com"},
		{ID: "hetzner", Name: "Hetzner Object Storage", AsOf: "2024", Currency: "EUR", Storage: 5,
			Download: 1, MinTB: 1, FreeTB: 1, host: "*.your-objectstorage.com"},
		{ID: "gcs", Name: "Google Cloud Storage", AsOf: "2021", Currency: "USD", Storage: 20, Download: 120,
			Writes: 5, Reads: 0.4, scheme: "gs", host: "storage.googleapis.com"},
		{ID: "azure", Name: "Azure Blob Storage", AsOf: "2021", Currency: "USD", Storage: 20, Download: 87,
			Writes: 5, Reads: 0.4, scheme: "az", host: "*.blob.core.windows.net"},
	}
}

// ByID returns the prices of a provider, and whether it is known.
func ByID(id string) (List, bool) {
	for _, l := range All() {
		if l.ID == id {
			return l, true
		}
	}
	return List{}, false
}

// ByURL returns the prices of the provider that a bucket's URL leads to, and whether it is known.
func ByURL(where string) (List, bool) {
	u, err := url.Parse(where)
	if err != nil {
		return List{}, false
	}
	endpoint, err := url.Parse(u.Query().Get("endpoint"))
	if err != nil {
		return List{}, false
	}
	host := strings.ToLower(endpoint.Hostname())
	for _, l := range All() {
		if ok, _ := path.Match(l.host, host); ok || endpoint.String() == "" && l.scheme != "" && l.scheme == u.Scheme {
			return l, true
		}
	}
	return List{}, false
}

// Use is what a bucket was used for in one month. Deletions and uploaded bytes are free everywhere.
type Use struct {
	Stored     int64 // bytes, throughout the month
	Downloaded int64 // bytes
	Writes     int64 // PUT and LIST requests
	Reads      int64 // GET and HEAD requests
}

// Cost is an estimate, in the currency of its List.
type Cost struct {
	Storage, Downloads, Requests float64
}

// Total adds the parts up.
func (c Cost) Total() float64 { return c.Storage + c.Downloads + c.Requests }

// Cost prices one month.
func (l *List) Cost(u Use) Cost {
	stored := float64(u.Stored) / TB
	return Cost{
		Storage:   l.Storage * max(stored, l.MinTB),
		Downloads: l.Download * max(float64(u.Downloaded)/TB-l.FreeTB-l.FreeRatio*stored, 0),
		Requests:  (l.Writes*float64(u.Writes) + l.Reads*float64(u.Reads)) / 1e6,
	}
}

// Format writes an amount of money for people, as in "$6.95" or "12.00 CHF".
func Format(amount float64, currency string) string {
	switch currency {
	case "USD":
		return fmt.Sprintf("$%.2f", amount)
	case "EUR":
		return fmt.Sprintf("€%.2f", amount)
	}
	return fmt.Sprintf("%.2f %s", amount, currency)
}
