package apilevel

import "testing"

func TestFor(t *testing.T) {
	f := func(userAgent, want string) {
		t.Helper()
		if got := For(userAgent); got != want {
			t.Errorf("%q gets %s, want %s", userAgent, got, want)
		}
	}
	f("", Newest)
	f("curl/1.18.0", Newest)
	f("python-client/1.21.0 python/3.11.2", Newest)
	f("python-client/1.23.0 python/3.11.2", Newest)
	f("qdrant-js/1.20.0", Newest)
	f("qdrant-js/1.18.0", "1.19.0")
	f("go-client/v1.19.0 grpc-go/1.85.0", "1.20.0")
	f("java-client/1.19.0 java/17 grpc-java-netty/1.65.1", "1.20.0")
	f("go-client/v1.17.1", "1.18.0")
	f("go-client/v1.16.2", Newest) // too old: it should warn
	f("go-client/v1.99999999999999999999.0", Newest)
}
