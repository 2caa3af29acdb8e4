//! Exceptions with their stack traces, as each language's runtime prints them.
//!
//! Owns [`Exception`]. Stack traces have a realistic length of several KiB, because benchmarks measure the cost of
//! storing them and users search them.

use crate::recorder::Recorder;

#[derive(Debug)]
pub(crate) struct Exception {
    pub(crate) class: &'static str,
    pub(crate) message: &'static str,
    /// The stack frames, as the runtime prints them.
    frames: &'static [&'static str],
    /// Python prints the frames first.
    ends_with_message: bool,
}

impl Exception {
    fn stack_trace(&self) -> String {
        let (first, frames) = (format!("{}: {}", self.class, self.message), self.frames.concat());
        match self.ends_with_message {
            true => format!("Traceback (most recent call last):\n{frames}{first}\n"),
            false => format!("{first}\n{frames}"),
        }
    }
}

impl Recorder<'_> {
    /// Records an exception event on the open span and marks the span as failed.
    pub(crate) fn throw(&mut self, exception: &Exception) {
        let attributes = [
            ("exception.type", exception.class),
            ("exception.message", exception.message),
            ("exception.stacktrace", &exception.stack_trace()),
        ];
        self.event("exception", &attributes);
        self.fail(exception.class, exception.message);
    }
}

/// Reasons for a declined card, repeated according to their frequency.
pub(crate) const DECLINED: [Exception; 4] = [
    declined("Your card has insufficient funds. (code: card_declined, decline_code: insufficient_funds)"),
    declined("Your card has insufficient funds. (code: card_declined, decline_code: insufficient_funds)"),
    declined("Your card was declined. (code: card_declined, decline_code: do_not_honor)"),
    declined("Your card has expired. (code: expired_card)"),
];

const fn declined(message: &'static str) -> Exception {
    Exception {
        class: "com.example.shop.payment.CardDeclinedException",
        message,
        frames: &[CARDGATE_REJECTED, JAVA_RETRY, JAVA_CHARGE, JAVA_GRPC],
        ends_with_message: false,
    }
}

pub(crate) const CARDGATE_TIMEOUT: Exception = Exception {
    class: "java.net.http.HttpTimeoutException",
    message: "request timed out",
    frames: &[JAVA_HTTP_TIMEOUT, JAVA_RETRY, JAVA_CHARGE, JAVA_GRPC],
    ends_with_message: false,
};

pub(crate) const SEARCH_REFUSED: Exception = Exception {
    class: "org.opensearch.client.ResponseException",
    message: "method [POST], host [http://opensearch.shop.internal:9200], URI [/products/_search], \
              status line [HTTP/1.1 429 Too Many Requests] circuit_breaking_exception: [parent] Data too large",
    frames: &[JAVA_SEARCH],
    ends_with_message: false,
};

pub(crate) const HISTORY_CANCELLED: Exception = Exception {
    class: "org.postgresql.util.PSQLException",
    message: "ERROR: canceling statement due to statement timeout",
    frames: &[JAVA_HISTORY, JAVA_GRPC],
    ends_with_message: false,
};

pub(crate) const CART_CACHE_TIMEOUT: Exception = Exception {
    class: "StackExchange.Redis.RedisTimeoutException",
    message: "Timeout performing HGETALL (250ms), next: HGETALL, inst: 14, qu: 0, qs: 213, aw: False, bw: SpinningDown, \
              rs: ReadAsync, ws: Idle, in: 65536, last-in: 0, cur-in: 0, sync-ops: 3, async-ops: 918332, \
              serverEndpoint: cart-cache.shop.internal:6379, conn-sec: 82211.4, mc: 1/1/0, \
              IOCP: (Busy=0,Free=1000,Min=2,Max=1000), WORKER: (Busy=61,Free=32706,Min=2,Max=32767)",
    frames: &[DOTNET_CART],
    ends_with_message: false,
};

pub(crate) const MODEL_UNAVAILABLE: Exception = Exception {
    class: "httpx.ConnectError",
    message: "[Errno 111] Connection refused",
    frames: &[PYTHON_SERVER, PYTHON_MODEL],
    ends_with_message: true,
};

pub(crate) const LABEL_WITHOUT_ADDRESS: Exception = Exception {
    class: "runtime.errorString",
    message: "runtime error: invalid memory address or nil pointer dereference",
    frames: &[GO_LABEL],
    ends_with_message: false,
};

pub(crate) const MAIL_REFUSED: Exception = Exception {
    class: "MailProviderError",
    message: "451 4.7.1 Greylisting in action, please come back later",
    frames: &[NODE_MAIL],
    ends_with_message: false,
};

const CARDGATE_REJECTED: &str = "\
\tat com.example.shop.payment.cardgate.CardgateResponses.rejected(CardgateResponses.java:118)
\tat com.example.shop.payment.cardgate.CardgateResponses.read(CardgateResponses.java:64)
\tat com.example.shop.payment.cardgate.CardgateClient.send(CardgateClient.java:203)
\tat com.example.shop.payment.cardgate.CardgateClient.charge(CardgateClient.java:141)
";

const JAVA_HTTP_TIMEOUT: &str = "\
\tat java.net.http/jdk.internal.net.http.HttpClientImpl.send(HttpClientImpl.java:955)
\tat java.net.http/jdk.internal.net.http.HttpClientFacade.send(HttpClientFacade.java:133)
\tat com.example.shop.payment.cardgate.CardgateClient.send(CardgateClient.java:196)
\tat com.example.shop.payment.cardgate.CardgateClient.charge(CardgateClient.java:141)
";

const JAVA_RETRY: &str = "\
\tat com.example.shop.payment.ChargeService.lambda$charge$1(ChargeService.java:88)
\tat io.github.resilience4j.circuitbreaker.CircuitBreaker.lambda$decorateCallable$3(CircuitBreaker.java:171)
\tat io.github.resilience4j.retry.Retry.lambda$decorateCallable$5(Retry.java:264)
\tat io.github.resilience4j.retry.Retry.executeCallable(Retry.java:498)
";

const JAVA_CHARGE: &str = "\
\tat com.example.shop.payment.ChargeService.charge(ChargeService.java:86)
\tat com.example.shop.payment.ChargeService$$SpringCGLIB$$0.charge(<generated>)
\tat java.base/jdk.internal.reflect.DirectMethodHandleAccessor.invoke(DirectMethodHandleAccessor.java:104)
\tat java.base/java.lang.reflect.Method.invoke(Method.java:565)
\tat org.springframework.aop.support.AopUtils.invokeJoinpointUsingReflection(AopUtils.java:360)
\tat org.springframework.aop.framework.ReflectiveMethodInvocation.invokeJoinpoint(ReflectiveMethodInvocation.java:196)
\tat org.springframework.aop.framework.ReflectiveMethodInvocation.proceed(ReflectiveMethodInvocation.java:163)
\tat org.springframework.transaction.interceptor.TransactionAspectSupport.invokeWithinTransaction(TransactionAspectSupport.java:380)
\tat org.springframework.transaction.interceptor.TransactionInterceptor.invoke(TransactionInterceptor.java:119)
\tat org.springframework.aop.framework.ReflectiveMethodInvocation.proceed(ReflectiveMethodInvocation.java:184)
\tat org.springframework.aop.framework.CglibAopProxy$DynamicAdvisedInterceptor.intercept(CglibAopProxy.java:728)
\tat com.example.shop.payment.grpc.PaymentEndpoint.charge(PaymentEndpoint.java:57)
\tat com.example.shop.payment.v1.PaymentGrpc$MethodHandlers.invoke(PaymentGrpc.java:412)
";

const JAVA_GRPC: &str = "\
\tat io.grpc.stub.ServerCalls$UnaryServerCallHandler$UnaryServerCallListener.onHalfClose(ServerCalls.java:182)
\tat io.grpc.PartialForwardingServerCallListener.onHalfClose(PartialForwardingServerCallListener.java:35)
\tat io.grpc.ForwardingServerCallListener.onHalfClose(ForwardingServerCallListener.java:23)
\tat io.grpc.ForwardingServerCallListener$SimpleForwardingServerCallListener.onHalfClose(ForwardingServerCallListener.java:40)
\tat io.grpc.Contexts$ContextualizedServerCallListener.onHalfClose(Contexts.java:86)
\tat io.grpc.internal.ServerCallImpl$ServerStreamListenerImpl.halfClosed(ServerCallImpl.java:356)
\tat io.grpc.internal.ServerImpl$JumpToApplicationThreadServerStreamListener$1HalfClosed.runInContext(ServerImpl.java:861)
\tat io.grpc.internal.ContextRunnable.run(ContextRunnable.java:37)
\tat io.grpc.internal.SerializingExecutor.run(SerializingExecutor.java:133)
\tat java.base/java.util.concurrent.ThreadPoolExecutor.runWorker(ThreadPoolExecutor.java:1090)
\tat java.base/java.util.concurrent.ThreadPoolExecutor$Worker.run(ThreadPoolExecutor.java:614)
\tat java.base/java.lang.Thread.run(Thread.java:1474)
";

const JAVA_SEARCH: &str = "\
\tat org.opensearch.client.RestClient.convertResponse(RestClient.java:501)
\tat org.opensearch.client.RestClient.performRequest(RestClient.java:384)
\tat com.example.shop.search.ProductIndex.query(ProductIndex.java:133)
\tat com.example.shop.search.SearchController.products(SearchController.java:48)
";

const JAVA_HISTORY: &str = "\
\tat org.postgresql.core.v3.QueryExecutorImpl.receiveErrorResponse(QueryExecutorImpl.java:2734)
\tat org.postgresql.jdbc.PgPreparedStatement.executeQuery(PgPreparedStatement.java:137)
\tat com.zaxxer.hikari.pool.ProxyPreparedStatement.executeQuery(ProxyPreparedStatement.java:52)
\tat com.example.shop.checkout.OrderRepository.history(OrderRepository.java:211)
\tat com.example.shop.checkout.grpc.CheckoutEndpoint.listOrders(CheckoutEndpoint.java:94)
";

const DOTNET_CART: &str = "   \
   at StackExchange.Redis.TaskExtensions.TimeoutAfter[T](Task`1 task, Int32 timeoutMs) in /_/src/StackExchange.Redis/TaskExtensions.cs:line 49
   at Shop.Cart.Storage.RedisCartStore.LoadAsync(String cartId, CancellationToken cancellation) in /src/Cart/Storage/RedisCartStore.cs:line 74
   at Shop.Cart.Storage.RetryingCartStore.LoadAsync(String cartId, CancellationToken cancellation) in /src/Cart/Storage/RetryingCartStore.cs:line 38
   at Shop.Cart.Services.CartService.GetCart(GetCartRequest request, ServerCallContext context) in /src/Cart/Services/CartService.cs:line 61
   at Grpc.Shared.Server.UnaryServerMethodInvoker`3.ResolvedInterceptorInvoker(TRequest resolvedRequest, ServerCallContext resolvedContext)
   at Shop.Cart.Interceptors.ValidationInterceptor.UnaryServerHandler[TRequest,TResponse](TRequest request, ServerCallContext context, UnaryServerMethod`2 continuation) in /src/Cart/Interceptors/ValidationInterceptor.cs:line 29
   at Grpc.Shared.Server.InterceptorPipelineBuilder`2.<>c__DisplayClass5_0.<<UnaryPipeline>b__1>d.MoveNext()
--- End of stack trace from previous location ---
   at Grpc.AspNetCore.Server.Internal.CallHandlers.UnaryServerCallHandler`3.HandleCallAsyncCore(HttpContext httpContext, HttpContextServerCallContext serverCallContext)
   at Grpc.AspNetCore.Server.Internal.CallHandlers.ServerCallHandlerBase`3.<HandleCallAsync>g__AwaitHandleCall|8_0(HttpContextServerCallContext serverCallContext, Method`2 method, Task handleCall)
";

const PYTHON_SERVER: &str = "  \
  File \"/app/.venv/lib/python3.14/site-packages/starlette/middleware/errors.py\", line 164, in __call__
    await self.app(scope, receive, _send)
  File \"/app/.venv/lib/python3.14/site-packages/opentelemetry/instrumentation/asgi/__init__.py\", line 795, in __call__
    await self.app(scope, otel_receive, otel_send)
  File \"/app/.venv/lib/python3.14/site-packages/starlette/middleware/exceptions.py\", line 63, in __call__
    await wrap_app_handling_exceptions(self.app, conn)(scope, receive, send)
  File \"/app/.venv/lib/python3.14/site-packages/starlette/_exception_handler.py\", line 42, in wrapped_app
    await app(scope, receive, sender)
  File \"/app/.venv/lib/python3.14/site-packages/starlette/routing.py\", line 716, in __call__
    await self.middleware_stack(scope, receive, send)
  File \"/app/.venv/lib/python3.14/site-packages/starlette/routing.py\", line 290, in handle
    await self.app(scope, receive, send)
  File \"/app/.venv/lib/python3.14/site-packages/fastapi/routing.py\", line 335, in app
    raw_response = await run_endpoint_function(dependant=dependant, values=solved_result.values, is_coroutine=is_coroutine)
  File \"/app/.venv/lib/python3.14/site-packages/fastapi/routing.py\", line 231, in run_endpoint_function
    return await dependant.call(**values)
";

const PYTHON_MODEL: &str = "  \
  File \"/app/recommendation/api.py\", line 48, in similar
    candidates = await ranker.similar(sku, limit=limit)
  File \"/app/recommendation/ranker.py\", line 112, in similar
    embedding = await self._embeddings.fetch(sku)
  File \"/app/recommendation/embeddings.py\", line 57, in fetch
    response = await self._client.get(f\"/v1/embeddings/{sku}\", timeout=0.4)
  File \"/app/.venv/lib/python3.14/site-packages/httpx/_client.py\", line 1768, in get
    return await self.request(\"GET\", url, params=params, headers=headers, timeout=timeout)
  File \"/app/.venv/lib/python3.14/site-packages/httpx/_client.py\", line 1629, in send
    response = await self._send_handling_auth(request, auth=auth, follow_redirects=follow_redirects, history=[])
  File \"/app/.venv/lib/python3.14/site-packages/httpx/_transports/default.py\", line 394, in handle_async_request
    resp = await self._pool.handle_async_request(req)
  File \"/app/.venv/lib/python3.14/site-packages/httpx/_transports/default.py\", line 118, in map_httpcore_exceptions
    raise mapped_exc(message) from exc
";

const GO_LABEL: &str = "\
goroutine 48213 [running]:
runtime/debug.Stack()
\t/usr/local/go/src/runtime/debug/stack.go:26 +0x5e
example.com/shop/fulfilment/internal/worker.(*Worker).handle.func1()
\t/src/internal/worker/worker.go:91 +0x7c
panic({0xb1c5a0?, 0x1a3f4d0?})
\t/usr/local/go/src/runtime/panic.go:783 +0x132
example.com/shop/fulfilment/internal/label.(*Printer).lines(0xc0004a2e10, 0x0)
\t/src/internal/label/printer.go:58 +0x2f
example.com/shop/fulfilment/internal/label.(*Printer).Render(0xc0004a2e10, {0xd81f60, 0xc0011b03f0}, 0xc000f4c000)
\t/src/internal/label/printer.go:37 +0x9a
example.com/shop/fulfilment/internal/worker.(*Worker).ship(0xc000232000, {0xd81f60, 0xc0011b03f0}, 0xc000f4c000)
\t/src/internal/worker/ship.go:73 +0x3c5
example.com/shop/fulfilment/internal/worker.(*Worker).handle(0xc000232000, {0xd81f60, 0xc0011b0120}, 0xc00098c2d0)
\t/src/internal/worker/worker.go:104 +0x1f1
created by example.com/shop/fulfilment/internal/worker.(*Worker).Run in goroutine 1
\t/src/internal/worker/worker.go:63 +0x25d
";

const NODE_MAIL: &str = "    \
    at Mailer.read (/app/dist/mailer.js:88:13)
    at process.processTicksAndRejections (node:internal/process/task_queues:103:5)
    at async Mailer.send (/app/dist/mailer.js:52:22)
    at async ShipmentMail.deliver (/app/dist/mails/shipment.js:41:5)
    at async Promise.allSettled (index 2)
    at async eachBatch (/app/dist/consumer.js:67:25)
    at async Runner.processEachBatch (/app/node_modules/kafkajs/src/consumer/runner.js:231:7)
    at async onBatch (/app/node_modules/kafkajs/src/consumer/runner.js:447:9)
    at async Runner.handleBatch (/app/node_modules/kafkajs/src/consumer/runner.js:461:5)
";
