package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
)

// maxCartSKUs limits the locks that one order takes.
const maxCartSKUs = 100

// Cart has a quantity for each SKU.
type Cart map[string]int

// SKUs returns the cart's SKUs in order.
func (c Cart) SKUs() []string { return slices.Sorted(maps.Keys(c)) }

func (c Cart) validate() error {
	if len(c) == 0 || len(c) > maxCartSKUs {
		return fmt.Errorf("%w: %d SKUs, must be 1 to %d", ErrCart, len(c), maxCartSKUs)
	}
	for _, quantity := range c {
		if quantity <= 0 {
			return ErrQuantity
		}
	}
	return nil
}

// add parses one line of an order. Lines with the same SKU add up.
func (c Cart) add(sku, quantity string) error {
	n, err := strconv.Atoi(quantity)
	if err != nil || n <= 0 || n > math.MaxInt-c[sku] {
		return ErrQuantity
	}
	c[sku] += n
	return nil
}
