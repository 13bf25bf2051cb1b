package reqctx

import "context"

type onRetryKey struct{}

// OnRetry returns a context for which ReportRetry calls report.
func OnRetry(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, onRetryKey{}, report)
}

// ReportRetry tells the caller of a client about a failed attempt that the client repeats.
func ReportRetry(ctx context.Context, err error) {
	if report, ok := ctx.Value(onRetryKey{}).(func(error)); ok {
		report(err)
	}
}
