package nemesis

import (
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestStoreWrites checks that a cut of the store's writes, in either direction, holds only writes,
// counts them, and delivers them when it is healed.
func TestStoreWrites(t *testing.T) { testenv.Virtual(t, testStoreWrites) }

func testStoreWrites(t *testing.T) {
	n, c, r := echoAs(t, Store)
	answered := func(request string, within time.Duration) bool {
		if _, err := io.WriteString(c, request); err != nil {
			t.Fatal(err)
		}
		_ = c.SetReadDeadline(time.Now().Add(within))
		_, err := r.ReadString('\n')
		return err == nil
	}

	for _, link := range [][2]string{{"a", storeWrites}, {storeWrites, "a"}} {
		n.Cut(link[0], link[1])
		if !answered("HEAD /bucket/key HTTP/1.1\n", longWait) || n.Held() != 0 {
			t.Errorf("%v: a read was held", link)
		}
		if answered("PUT /bucket/key HTTP/1.1\n", shortWait) || n.Held() != 1 {
			t.Errorf("%v: a write passed, or %d were counted", link, n.Held())
		}

		n.Heal()
		if !answered("", longWait) {
			t.Errorf("%v: the write was not delivered after Heal", link)
		}
	}
}
