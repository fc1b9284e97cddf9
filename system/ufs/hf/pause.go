package hf

import (
	"context"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// maxPause is the length of the hub's rate-limit window.
const maxPause = 5 * time.Minute

// maxReadPause is the longest pause that a read waits out in the driver.
const maxReadPause = 10 * time.Second

// pause delays the requests of one rate limit for as long as the server has asked. It is safe for
// concurrent use.
type pause struct {
	mu    sync.Mutex
	until time.Time
}

func (p *pause) extend(until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if until.After(p.until) {
		p.until = until
	}
}

// wait blocks until the pause is over. It returns Unavailable at once if ctx would end before that,
// or if a read would wait for long: its client must learn why it gets no data.
func (p *pause) wait(ctx context.Context, h host.Host, isRead bool) error {
	p.mu.Lock()
	until := p.until
	p.mu.Unlock()

	left := until.Sub(h.Now())
	if left <= 0 {
		return nil
	}

	deadline, has := ctx.Deadline()
	if (has && deadline.Before(until)) || (isRead && left > maxReadPause) {
		return errorf(dfs.Unavailable, "the hub is busy or its rate limit is reached, for another %v: %s",
			left.Round(time.Second), rateRemedy)
	}
	return dfs.Wrap(h.Sleep(ctx, left), "", "")
}

// rateLimit matches an item of the header RateLimit, such as `"api";r=0;t=55`, that has no requests
// remaining. It captures the seconds until the limit is reset.
var rateLimit = regexp.MustCompile(`;r=0;t=(\d+)`)

// requestedPause returns how long the headers of a failed request ask the client to wait, between a
// second and maxPause. It returns 0 if they do not say.
func requestedPause(header http.Header, now time.Time) time.Duration {
	text := header.Get("Retry-After")
	if date, err := http.ParseTime(text); err == nil {
		return min(max(date.Sub(now), time.Second), maxPause)
	}

	match := rateLimit.FindStringSubmatch(strings.ReplaceAll(header.Get("RateLimit"), " ", ""))
	if text == "" && match != nil {
		text = match[1]
	}

	seconds, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return min(time.Duration(max(seconds, 1))*time.Second, maxPause)
}
