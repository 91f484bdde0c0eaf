package records_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"authmesh.invalid/authmesh/records"
	"authmesh.invalid/authmesh/records/recordstest"
)

func Example() {
	node := recordstest.NewNode()
	defer node.Close()
	ctx := context.Background()
	addresses := node.Config.Nodes
	serviceKey := node.Config.APIKey

	tokens, err := records.New(records.Config{Nodes: addresses, APIKey: serviceKey})
	if err != nil {
		log.Fatal(err)
	}
	link, err := tokens.CreateLink(ctx, records.Link{Owner: "alice", Purpose: "confirm_email"})
	if err != nil {
		log.Fatal(err)
	}
	// Send link.Value by email. When the user comes back with it:
	switch record, err := tokens.ConsumeLink(ctx, "confirm_email", link.Value); {
	case err == nil:
		fmt.Println("welcome,", record.Owner)
	case errors.Is(err, records.ErrRefused):
		fmt.Println("this link is no longer valid")
	default:
		fmt.Println("try again later")
	}
	// Output: welcome, alice
}
