package config

import (
	"math"
	"strconv"
	"strings"
)

// Price is one [[price]]. A negative amount is not set.
type Price struct {
	For      string  `toml:"for" doc:"The name of a bucket drive, a bucket as 'strake status' shows it, or a provider: b2, aws, r2, wasabi, hetzner, gcs or azure."`
	Storage  float64 `toml:"storage" doc:"Price per TB and month. -1: the provider's list price, or 0 if that is unknown." default:"-1"`
	Download float64 `toml:"download" doc:"Price per downloaded TB. -1: as for storage." default:"-1"`
	Writes   float64 `toml:"writes" doc:"Price per million PUT and LIST requests. -1: as for storage." default:"-1"`
	Reads    float64 `toml:"reads" doc:"Price per million GET and HEAD requests. -1: as for storage." default:"-1"`
	Currency string  `toml:"currency" doc:"Three capital letters, as in EUR. Empty: the provider's currency, or else USD. List prices are used only in the provider's currency."`
	AsOf     string  `toml:"as_of" doc:"When you looked these prices up, as in '2027-01'. Status shows it."`
}

func validatePrices(list []Price) error {
	seen := map[string]bool{}
	for i, p := range list {
		key := "price " + strconv.Itoa(i+1) + ": "
		switch {
		case p.For == "":
			return refuse(key+"for", "is missing: name a bucket drive, a bucket or a provider")
		case seen[p.For]:
			return refuse(key+"for", "is %q again: give its prices once", p.For)
		case p.Currency != "" && (len(p.Currency) != 3 || strings.Trim(p.Currency, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != ""):
			return refuse(key+"currency", "is %q: want three capital letters, as in EUR", p.Currency)
		case len(p.AsOf) > 10 || strings.Trim(p.AsOf, "0123456789-") != "":
			return refuse(key+"as_of", "is %q: want a date such as '2027-01'", p.AsOf)
		}
		seen[p.For] = true
		for j, v := range []float64{p.Storage, p.Download, p.Writes, p.Reads} {
			if v != -1 && (v < 0 || v > 1e9 || math.IsNaN(v)) {
				return refuse(key+[]string{"storage", "download", "writes", "reads"}[j], "is %v: want an amount from 0 to 1000000000", v)
			}
		}
	}
	return nil
}
