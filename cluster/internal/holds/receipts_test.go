package holds

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A receipt records the refundable charges (holds) of one peer request.

func TestReceiptsAreBounded(t *testing.T) {
	all := receipts{}
	const each = 100
	for i := range uint64(2 * maxHolds / each) {
		if !all.add(0, ID{"a", i + 1}, make([]store.Hold, each)) {
			t.Fatalf("take %d is known before it came", i+1)
		}
	}
	if all.holds > maxHolds || all.holds < maxHolds-each {
		t.Errorf("%d are remembered, want %d", all.holds, maxHolds)
	}
	if got := all.refund(0, ID{"a", 1}); got != nil {
		t.Error("the oldest is there")
	}
	last := ID{"a", 2 * maxHolds / each}
	if got := all.refund(0, last); len(got) != each {
		t.Errorf("the newest refunds %d, want %d", len(got), each)
	}
	if got := all.refund(0, last); len(got) != each {
		t.Errorf("the newest refunds %d on a retry, want %d", len(got), each)
	}
	all.sweep(bucket.Instant(receiptAge))
	if all.holds == 0 {
		t.Error("refundable charges were dropped")
	}
	all.sweep(bucket.Instant(receiptAge + time.Nanosecond))
	if all.holds != 0 || len(all.numbers) != 0 || all.queue != nil {
		t.Errorf("%d of %d entries are left after their time", all.holds, len(all.numbers))
	}
}

func TestLaterTakeDropsNoReceipt(t *testing.T) {
	all, late := receipts{}, bucket.Instant(2*receiptAge)
	all.add(0, ID{"a", 1}, make([]store.Hold, 1))
	all.add(late, ID{"a", 2}, make([]store.Hold, 1))
	if len(all.refund(late, ID{"a", 1})) != 1 {
		t.Error("the receipt was dropped before a sweep")
	}
}
