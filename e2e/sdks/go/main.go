// Sends the traces of a busy and a rare operation through OpenTelemetry's SDK for Go.
//
// Usage: sender SERVICE STRATEGY_URL, or sender SERVICE ratio. The first form uses Jaeger's remote sampler and runs until it is
// killed. The second passes two million traces through the ratio sampler at 0.001, and prints how many it has kept.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"go.opentelemetry.io/contrib/samplers/jaegerremote"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// request makes a trace of two spans, and reports whether it is sampled.
func request(tracer trace.Tracer, name string) bool {
	ctx, root := tracer.Start(context.Background(), name, trace.WithSpanKind(trace.SpanKindServer))
	_, child := tracer.Start(ctx, "step")
	child.End()
	root.End()
	return root.SpanContext().IsSampled()
}

func main() {
	service, strategies := os.Args[1], os.Args[2]
	exporter, err := otlptracehttp.New(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	sampler := sdk.TraceIDRatioBased(0.001)
	if strategies != "ratio" {
		sampler = jaegerremote.New(service,
			jaegerremote.WithSamplingServerURL(strategies), jaegerremote.WithSamplingRefreshInterval(5*time.Second))
	}
	provider := sdk.NewTracerProvider(sdk.WithSampler(sdk.ParentBased(sampler)), sdk.WithBatcher(exporter, sdk.WithBlocking()),
		sdk.WithResource(resource.NewSchemaless(attribute.String("service.name", service))))
	tracer := provider.Tracer("sender")
	if strategies == "ratio" {
		kept := 0
		for range 2_000_000 {
			if request(tracer, "busy") {
				kept++
			}
		}
		if err := provider.Shutdown(context.Background()); err != nil {
			log.Fatal(err)
		}
		fmt.Println(kept)
		return
	}
	for sent, start := 0, time.Now(); ; sent++ {
		time.Sleep(time.Until(start.Add(time.Duration(sent) * 5 * time.Millisecond)))
		request(tracer, "busy")
		if sent%200 == 0 {
			request(tracer, "rare")
		}
	}
}
