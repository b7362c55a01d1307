package protocol

import (
	"errors"
	"testing"

	"github.com/noriahq/noria/bucket"
)

// A Response carries an error as an ErrorCode.

// The sender's error matches the same sentinels as the holder's.
func TestErrorCodesOfFullStore(t *testing.T) {
	for _, cause := range []error{bucket.ErrFull, errors.Join(bucket.ErrFull, bucket.ErrBansFull)} {
		err := ResponseError(&Request{Response: Response{Status: Invalid, Code: ErrorCodeOf(cause)}})
		if !errors.Is(err, bucket.ErrFull) || errors.Is(err, bucket.ErrBansFull) != errors.Is(cause, bucket.ErrBansFull) {
			t.Errorf("%q arrives as %#v", cause, err)
		}
	}
}
