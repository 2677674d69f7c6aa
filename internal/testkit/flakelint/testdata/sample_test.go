package sample

import "math/rand/v2"

func TestWallTime(t *testing.T) {
	time.Sleep(time.Second) // wall time: a reason, which covers only this line
	time.Sleep(time.Second) // want sleep
	// wall time: a reason above
	time.Sleep(time.Second)
	// wall time:
	time.Sleep(time.Second) // want sleep
	for !done() {
		time.Sleep(time.Millisecond)
	}
	for range cases {
		time.Sleep(time.Second) // want sleep
	}
	if took := time.Since(begun); took > time.Second { // want bound
		t.Error(took)
	}
	if err != nil || time.Second < time.Since(begun) { // want bound
		t.Fatal(err)
	}
	if time.Since(begun) < time.Second {
		t.Error("a lower bound holds on any machine")
	}
	polling.Until(t, often, time.Second, "", check) // want timeout
	polling.Until(t, often, 2*polling.Timeout(), "", check)
	select {
	case <-time.After(time.Second): // want timeout
		t.Error()
	case <-time.After(polling.Timeout()):
		t.Error()
	case <-time.After(time.Second):
	default:
		t.Error()
	}
	onBothClocks(&slowWriter{})
}

func TestVirtualTime(t *testing.T) {
	bubble(t, func(t *testing.T) {
		time.Sleep(time.Second)
		onlyVirtual()
		onBothClocks(nil)
		rand.IntN(2)                          // want unseeded
		rand.NewPCG(time.Now().UnixNano(), 0) // want unseeded
		rand.New(rand.NewPCG(1, 0)).IntN(2)
		rand.IntN(2) // unseeded: a reason
	})
}

func bubble(t *testing.T, f func(*testing.T)) { synctest.Test(t, f) }

func onlyVirtual() { time.Sleep(time.Second) }

func onBothClocks(io.Writer) { time.Sleep(time.Second) } // want sleep

func (*slowWriter) Write([]byte) { time.Sleep(time.Second) } // want sleep

func BenchmarkIdle(b *testing.B) { time.Sleep(time.Second) }

func TestPorts(t *testing.T) {
	free, _ := net.Listen("tcp", "127.0.0.1:0") // want port
	address := free.Addr()
	free.Close()
	kept, _ := net.Listen("tcp", "127.0.0.1:0")
	defer kept.Close()
	t.Cleanup(func() { kept.Close() })
}

func freeAddress() net.Addr {
	conn, _ := net.ListenPacket("udp", "127.0.0.1:0") // want port
	defer conn.Close()
	return conn.LocalAddr()
}
