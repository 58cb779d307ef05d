package billing

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/price"
)

// Estimate returns the cost of a bucket's use, or nil if neither its provider's prices nor the owner's are known.
func Estimate(b *api.BucketUse, own []config.Price) *api.BucketCost {
	l, source := pricesOf(b, own)
	if source == "" {
		return nil
	}
	c := l.Cost(price.Use{Stored: b.Stored, Downloaded: b.Downloaded, Writes: b.Puts + b.Lists, Reads: b.Gets + b.Heads})
	return &api.BucketCost{Total: c.Total(), Storage: c.Storage, Downloads: c.Downloads, Requests: c.Requests, Currency: l.Currency, Prices: source}
}

// DownloadCost describes the additional cost of downloading bytes from a bucket. It returns "" if no prices are
// known.
func DownloadCost(b api.BucketUse, bytes int64, own []config.Price) string {
	before := Estimate(&b, own)
	if before == nil {
		return ""
	}
	b.Downloaded += bytes
	return price.Format(Estimate(&b, own).Total-before.Total, before.Currency) + " at " + before.Prices
}

// FreeDownloads reports whether it is known to cost nothing to download as much each month as a bucket holds.
func FreeDownloads(b *api.BucketUse, own []config.Price) bool {
	prices := slices.Clone(own)
	for i := range prices {
		if l, _ := pricesOf(b, nil); prices[i].Download < 0 && (l.ID == "" || cmp.Or(prices[i].Currency, l.Currency) != l.Currency) {
			prices[i].Download = 1 // a price that is left out is not free
		}
	}
	l, source := pricesOf(b, prices)
	return source != "" && (l.Download == 0 || l.FreeRatio >= 1)
}

// UnusedPrices returns a warning about configured prices that match no provider, and no bucket or drive in list,
// or "" if all match. Validation cannot reject them, since drives are added and removed at run time.
func UnusedPrices(list []api.BucketUse, own []config.Price) string {
	var unused []string
	for _, p := range own {
		_, provider := price.ByID(p.For)
		if !provider && !slices.ContainsFunc(list, func(b api.BucketUse) bool { return b.Bucket == p.For || slices.Contains(b.Drives, p.For) }) {
			unused = append(unused, strconv.Quote(p.For))
		}
	}
	if len(unused) == 0 {
		return ""
	}
	return "[[price]] for " + strings.Join(unused, ", ") +
		" is not used: give the name of a bucket drive, a bucket as shown here, or a provider, and restart the server"
}

// pricesOf returns a bucket's list prices, overridden by the first configured entry that names one of its
// drives, the bucket or its provider. source describes their origin, and is "" if no prices are known.
func pricesOf(b *api.BucketUse, own []config.Price) (l price.List, source string) {
	l, known := price.ByURL(b.Bucket)
	names := append(slices.Clone(b.Drives), b.Bucket, l.ID)
	if known && isStandardClass(b.Bucket) {
		source = "the list prices of " + l.Name + " as of " + l.AsOf
	} else {
		l = price.List{}
	}
	for _, name := range names {
		i := slices.IndexFunc(own, func(p config.Price) bool { return p.For == name })
		if i < 0 {
			continue
		}
		p := own[i]
		if currency := cmp.Or(p.Currency, l.Currency, "USD"); currency != l.Currency {
			l, source = price.List{Currency: currency}, ""
		}
		var unset []string
		for _, part := range []struct {
			key    string
			to     *float64
			amount float64
		}{{"storage", &l.Storage, p.Storage}, {"download", &l.Download, p.Download}, {"writes", &l.Writes, p.Writes}, {"reads", &l.Reads, p.Reads}} {
			if part.amount >= 0 {
				*part.to = part.amount
			} else {
				unset = append(unset, part.key)
			}
		}
		yours := strings.TrimSuffix("your prices as of "+p.AsOf, " as of ")
		switch {
		case len(unset) == 0:
			return l, yours
		case source == "":
			return l, yours + ", which leave out " + strings.Join(unset, ", ")
		}
		return l, yours + ", and otherwise " + source
	}
	return l, source
}

// isStandardClass reports whether a bucket's URL asks for no storage class that has other prices.
func isStandardClass(where string) bool {
	u, err := url.Parse(where)
	return err == nil && slices.Contains([]string{"", "standard", "hot"}, strings.ToLower(u.Query().Get("class")))
}
