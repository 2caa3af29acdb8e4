// Provokes exceptions in Java libraries, and prints a line of JSON for each, as OpenTelemetry's SDK has recorded it.
// `run` starts the servers. Every connection goes to the loopback address.

import module java.base;
import module java.sql;

import com.google.gson.Gson;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import org.apache.hc.client5.http.HttpResponseException;
import org.apache.hc.client5.http.classic.methods.HttpGet;
import org.apache.hc.client5.http.config.RequestConfig;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.util.Timeout;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.web.client.RestClient;
import redis.clients.jedis.Jedis;
import tools.jackson.databind.ObjectMapper;

interface Call<T> {
    void with(T input) throws Exception;
}

record Order(String customer, int quantity, DayOfWeek day) {}

static final int POSTGRES = Integer.parseInt(System.getenv("FIRST_PORT"));
static final int MYSQL = POSTGRES + 1, REDIS = POSTGRES + 2, HTTP = POSTGRES + 3, CLOSED = POSTGRES + 5;
static final List<String> HOSTS = List.of("127.0.0.1", "[::1]");
static final String API = "http://127.0.0.1:" + HTTP;
static final InMemorySpanExporter SPANS = InMemorySpanExporter.create();
static final Tracer TRACER =
        SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(SPANS)).build().get("application");
String library;

<T> void provoke(String cause, T input, Call<T> call) {
    try {
        call.with(input);
    } catch (Exception error) {
        TRACER.spanBuilder("step").startSpan().recordException(error).end();
        var line = new TreeMap<>(Map.of("library", "java/" + library, "cause", cause, "description", error.toString()));
        var recorded = SPANS.getFinishedSpanItems().getLast().getEvents().getFirst().getAttributes();
        recorded.forEach((key, value) -> line.put(key.getKey(), value.toString()));
        IO.println(new Gson().toJson(line));
        return;
    }
    throw new AssertionError(library + " has thrown nothing for: " + cause);
}

String get(String path) throws IOException {
    try (var body = URI.create(API + path).toURL().openStream()) {
        return new String(body.readAllBytes(), StandardCharsets.UTF_8);
    }
}

void eachCase(String name, Call<String> call) throws IOException {
    for (var line : get("/cases/" + name).split("\n")) {
        var fields = line.split("\t");
        if (name.equals("api")) get("/arm/" + fields[1]);
        provoke(fields[0], fields[1], call);
    }
}

void eachName(String cause, Call<String> call) throws IOException {
    for (var line : get("/cases/values").split("\n")) provoke(cause, line.strip().split("\\|")[0], call);
}

void eachClosedPort(Call<String> connect) {
    for (var host : HOSTS) for (var port : List.of(CLOSED, CLOSED + 1)) provoke("refused", host + ":" + port, connect);
}

/// `get` throws for a status, and times out within a second.
void eachHttpFault(Call<String> get) {
    eachClosedPort(address -> get.with("http://" + address + "/orders"));
    for (var fault : List.of("status/401", "status/404", "status/429", "status/502", "status/503", "drop", "slow")) {
        for (var host : HOSTS) provoke(fault, "http://%s:%d/%s/%d".formatted(host, HTTP, fault, host.length()), get);
    }
}

void eachInvalidJson(Call<String> parse) throws IOException {
    eachName("quantity is no number", name -> parse.with("{\"quantity\": \"%s\"}".formatted(name)));
    eachName("customer is an object", name -> parse.with("{\"customer\": {\"name\": \"%s\"}}".formatted(name)));
    eachName("cut short", name -> parse.with("{\"customer\": \"%s\"".formatted(name)));
}

void ofJdbc(String name, String set, String url, int port) throws Exception {
    library = name;
    try (var connection = DriverManager.getConnection(url.formatted(HOSTS.getFirst() + ":" + port))) {
        eachCase(set, text -> connection.createStatement().execute(text));
    }
    eachClosedPort(address -> DriverManager.getConnection(url.formatted(address)));
}

void main() throws Exception {
    library = "builtins";
    eachName("not a number", Integer::parseInt);
    eachName("not a date", LocalDate::parse);
    eachName("not a uuid", UUID::fromString);
    eachName("not a day", DayOfWeek::valueOf);
    eachName("no file", name -> Files.readString(Path.of("missing", name.length() + ".txt")));
    eachName("bad index", name -> name.charAt(name.length() + 3));
    eachName("no customer", name -> new Order(null, 1, null).customer().concat(name));
    eachName("no day", name -> new Order(name, 1, null).day().name());

    var postgres = "jdbc:postgresql://%s/postgres?user=postgres";
    ofJdbc("postgresql", "postgres", postgres, POSTGRES);
    ofJdbc("mariadb", "mysql", "jdbc:mariadb://%s/shop?user=shop&sslMode=disable", MYSQL);

    library = "jackson";
    eachInvalidJson(text -> new ObjectMapper().readValue(text, Order.class));

    library = "gson";
    eachInvalidJson(text -> new Gson().fromJson(text, Order.class));

    library = "httpclient";
    var config = RequestConfig.custom().setResponseTimeout(Timeout.ofMilliseconds(300)).build();
    try (var client = HttpClients.custom().setDefaultRequestConfig(config).disableAutomaticRetries().build()) {
        eachHttpFault(url -> client.execute(new HttpGet(url), answer -> {
            throw new HttpResponseException(answer.getCode(), answer.getReasonPhrase());
        }));
    }

    library = "spring-web";
    var connections = new SimpleClientHttpRequestFactory();
    connections.setReadTimeout(300);
    var rest = RestClient.builder().requestFactory(connections).build();
    eachHttpFault(url -> rest.get().uri(URI.create(url)).retrieve().body(String.class));
    eachCase("api", _ -> rest.get().uri(API + "/orders").retrieve().body(String.class));

    library = "spring-jdbc";
    var template = new JdbcTemplate(new DriverManagerDataSource(postgres.formatted(HOSTS.getFirst() + ":" + POSTGRES)));
    eachCase("postgres", template::execute);

    library = "jedis";
    try (var jedis = new Jedis(HOSTS.getFirst(), REDIS)) {
        eachCase("redis", text -> {
            var words = text.split("\\|");
            jedis.sendCommand(words[0]::getBytes, Arrays.copyOfRange(words, 1, words.length));
        });
    }
    eachClosedPort(address -> new Jedis(URI.create("redis://" + address)).ping());
}
