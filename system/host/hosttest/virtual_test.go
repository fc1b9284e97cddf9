package hosttest

import (
	"context"
	"testing"
	"time"
)

func TestWithoutCancelOutlivesParent(t *testing.T) {
	v := NewVirtual(1)
	err := v.Run(func() {
		began := v.Now()
		parent, cancelParent := v.WithTimeout(context.Background(), time.Second)
		defer cancelParent()

		detached := context.WithoutCancel(parent)
		child, cancelChild := v.WithTimeout(detached, time.Hour)
		defer cancelChild()

		if err := v.Sleep(detached, time.Minute); err != nil || v.Now().Sub(began) != time.Minute {
			t.Errorf("a sleep of a minute returned %v after %v", err, v.Now().Sub(began))
		}
		if err := child.Err(); err != nil {
			t.Errorf("the child of the detached context has ended: %v", err)
		}
	})
	if err != nil {
		t.Error(err)
	}
}
