// Command goclient connects with Qdrant's Go client to the port in its argument, and prints the
// server's version. A test cannot do this itself: the client finds its own version in the build
// information, which test binaries lack.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/qdrant/go-client/qdrant"
)

func main() {
	port, err := strconv.Atoi(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	client, err := qdrant.NewClient(&qdrant.Config{Host: "127.0.0.1", Port: port, PoolSize: 1})
	if err != nil {
		log.Fatal(err)
	}
	health, err := client.HealthCheck(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(health.GetVersion())
}
