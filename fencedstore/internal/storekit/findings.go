package storekit

import (
	"context"
	"log/slog"
)

// finding is the underlying type of each adapter's Finding, so that LogFindings accepts them all.
type finding = struct{ Name, Text, Advice string }

// LogFindings logs the results of a CheckDurability as warnings.
func LogFindings[F ~finding](ctx context.Context, logger *slog.Logger, p Package, findings []F, err error) {
	if err != nil {
		logger.WarnContext(ctx, string(p)+": cannot tell whether claims are durable", slog.Any("err", err))
	}
	for _, found := range findings {
		f := finding(found)
		logger.WarnContext(ctx, string(p)+": "+f.Text, slog.String("name", f.Name), slog.String("advice", f.Advice))
	}
}
