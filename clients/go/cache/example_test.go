package cache_test

import (
	"context"
	"database/sql"
	"log"
	"os"
	"strings"
	"time"

	"authmesh.invalid/authmesh/cache"
)

var db *sql.DB

func Example() {
	ctx := context.Background()

	client, err := cache.New(cache.Config{
		Nodes: strings.Split(os.Getenv("CACHE_NODES"), ","),
		Token: os.Getenv("CACHE_TOKEN"),
	})
	if err != nil {
		log.Fatal(err)
	}
	names := cache.NewNamespace[string](client, "names")

	name, err := names.GetOrLoad(ctx, "alice", func(ctx context.Context) (string, cache.Options, error) {
		var name, tenant string
		err := db.QueryRowContext(ctx, "SELECT name, tenant FROM users WHERE id = $1", "alice").Scan(&name, &tenant)
		return name, cache.Options{TTL: 10 * time.Minute, Tags: []string{"tenant:" + tenant}}, err
	})
	if err != nil {
		log.Fatal(err)
	}
	log.Print("hello, ", name)

	// After you have committed a change to the row:
	if err := names.Delete(context.WithoutCancel(ctx), "alice"); err != nil {
		log.Print("the old name may still be cached: ", err)
	}
}
