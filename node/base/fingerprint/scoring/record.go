// Provokes errors in Go libraries, and prints a line of JSON for each, as OpenTelemetry's SDK has recorded it.
// `run` starts the servers. Every connection goes to the loopback address.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/sdk/trace"
)

// The servers' ports, as offsets from FIRST_PORT.
const (
	postgresPort = iota
	mysqlPort
	redisPort
	httpPort
	_
	closedPort
)

var (
	ctx     = context.Background()
	hosts   = []string{"127.0.0.1", "::1"}
	tracer  = trace.NewTracerProvider().Tracer("application")
	library string
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func address(host string, offset int) string {
	return net.JoinHostPort(host, strconv.Itoa(must(strconv.Atoi(os.Getenv("FIRST_PORT")))+offset))
}

func record(cause string, err error) {
	if err == nil {
		log.Fatalf("%s has returned no error for: %s", library, cause)
	}
	_, span := tracer.Start(ctx, "step")
	span.RecordError(err)
	line := map[string]string{"library": "go/" + library, "cause": cause, "description": err.Error()}
	for _, attribute := range span.(trace.ReadOnlySpan).Events()[0].Attributes {
		line[string(attribute.Key)] = attribute.Value.AsString()
	}
	fmt.Printf("%s\n", must(json.Marshal(line)))
}

// get returns the body, or an error unless the status is 200.
func get(url string, timeout time.Duration) (string, error) {
	answer, err := (&http.Client{Timeout: timeout}).Get(url)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body := must(io.ReadAll(answer.Body))
	if answer.StatusCode != http.StatusOK {
		return "", fmt.Errorf("unexpected status %d, body %q", answer.StatusCode, body)
	}
	return string(body), nil
}

func api(path string) (string, error) {
	return get("http://"+address(hosts[0], httpPort)+path, time.Minute)
}

func eachCase(name string, call func(input string) error) {
	for line := range strings.SplitSeq(must(api("/cases/"+name)), "\n") {
		cause, input, _ := strings.Cut(line, "\t")
		if name == "api" {
			must(api("/arm/" + input))
		}
		record(cause, call(input))
	}
}

func eachClosedPort(connect func(address string) error) {
	for _, host := range hosts {
		for offset := range 2 {
			record("refused", connect(address(host, closedPort+offset)))
		}
	}
}

func ofStandardLibrary() {
	library = "builtins"
	for line := range strings.SplitSeq(must(api("/cases/values")), "\n") {
		row := strings.Split(strings.TrimSpace(line), "|")
		name, host := row[0], row[3]
		var order struct{ Price, Total int }
		record("not a number", errorOf(strconv.Atoi(name)))
		record("out of range", errorOf(strconv.ParseInt(row[1]+"000", 10, 8)))
		record("not a date", errorOf(time.Parse(time.DateOnly, name)))
		record("no file", errorOf(os.Open("missing/"+row[2]+".txt")))
		record("bad price", json.Unmarshal(fmt.Appendf(nil, `{"Price": %q}`, name), &order))
		record("bad total", json.Unmarshal(fmt.Appendf(nil, `{"Total": %q}`, name), &order))
		record("bad prefix", errorOf(netip.ParsePrefix(host+"/200")))
		record("bad network", func() error { _, _, err := net.ParseCIDR(host + "/200"); return err }())
	}
}

func ofHTTP() {
	library = "http"
	const timeout = 300 * time.Millisecond
	eachClosedPort(func(address string) error { return errorOf(get("http://"+address+"/orders", timeout)) })
	for _, fault := range []string{"status/401", "status/404", "status/502", "drop", "slow", "loop"} {
		for at, host := range hosts {
			record(fault, errorOf(get(fmt.Sprintf("http://%s/%s/%d", address(host, httpPort), fault, at), timeout)))
		}
	}
	eachCase("api", func(string) error { return errorOf(api("/orders")) })
}

func ofPgx() {
	library = "pgx"
	connect := func(address string) (*pgx.Conn, error) {
		return pgx.Connect(ctx, "postgres://postgres@"+address+"/postgres?sslmode=disable")
	}
	connection := must(connect(address(hosts[0], postgresPort)))
	eachCase("postgres", func(text string) error { return errorOf(connection.Exec(ctx, text)) })
	eachClosedPort(func(address string) error { return errorOf(connect(address)) })
}

func ofMySQL() {
	library = "mysql"
	open := func(address string) *sql.DB { return must(sql.Open("mysql", "shop@tcp("+address+")/shop")) }
	database := open(address(hosts[0], mysqlPort))
	eachCase("mysql", func(text string) error { return errorOf(database.Exec(text)) })
	eachClosedPort(func(address string) error { return open(address).Ping() })
}

func ofRedis() {
	library = "redis"
	open := func(address string) *redis.Client {
		return redis.NewClient(&redis.Options{Addr: address, MaxRetries: -1, DialerRetries: 1})
	}
	client := open(address(hosts[0], redisPort))
	eachCase("redis", func(text string) error {
		var arguments []any
		for argument := range strings.SplitSeq(text, "|") {
			arguments = append(arguments, argument)
		}
		return client.Do(ctx, arguments...).Err()
	})
	eachClosedPort(func(address string) error { return open(address).Ping(ctx).Err() })
}

func main() {
	ofStandardLibrary()
	ofHTTP()
	ofPgx()
	ofMySQL()
	ofRedis()
}
