package main

import (
	"context"
	"fmt"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/noria"
)

func main() {
	fleet, err := noria.Start(context.Background(), noria.Config{Join: []string{"127.0.0.1:7946"}, Node: cluster.Config{Label: "signup"}})
	defer fleet.Close()
	fmt.Println(fleet.NamedLimiter("signup", "2/h").Allow(context.Background(), "tenant:42"), err)
}
