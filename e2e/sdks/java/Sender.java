// Sends the traces of a busy and a rare operation through OpenTelemetry's SDK for Java and its Jaeger remote sampler.
//
// Usage: java Sender.java SERVICE STRATEGY_ENDPOINT OTLP_ENDPOINT. It runs until it is killed.

import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.context.Context;
import io.opentelemetry.exporter.otlp.trace.OtlpGrpcSpanExporter;
import io.opentelemetry.sdk.extension.trace.jaeger.sampler.JaegerRemoteSampler;
import io.opentelemetry.sdk.resources.Resource;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.BatchSpanProcessor;

void request(Tracer tracer, String name) {
    var root = tracer.spanBuilder(name).setSpanKind(SpanKind.SERVER).startSpan();
    tracer.spanBuilder("step").setParent(Context.root().with(root)).startSpan().end();
    root.end();
}

void main(String[] args) throws InterruptedException {
    var sampler = JaegerRemoteSampler.builder()
            .setServiceName(args[0])
            .setEndpoint(args[1])
            .setPollingInterval(Duration.ofSeconds(5));
    var exporter = OtlpGrpcSpanExporter.builder().setEndpoint(args[2]).build();
    var tracer = SdkTracerProvider.builder()
            .setSampler(sampler.build())
            .setResource(Resource.builder().put("service.name", args[0]).build())
            .addSpanProcessor(BatchSpanProcessor.builder(exporter).build())
            .build()
            .get("sender");
    var start = Instant.now();
    for (long sent = 0; ; sent++) {
        Thread.sleep(Duration.between(Instant.now(), start.plusMillis(5 * sent)));
        request(tracer, "busy");
        if (sent % 200 == 0) {
            request(tracer, "rare");
        }
    }
}
