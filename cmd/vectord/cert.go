package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/vectord/vectord/replication/transport"
)

type certCmd struct {
	CA   certCACmd   `cmd:"" name:"ca" help:"Create the certificate authority of a cluster."`
	Node certNodeCmd `cmd:"" help:"Create the certificate of a node."`

	Member certMemberCmd `cmd:"" help:"Create the key of a member of a ledger."`
}

type certCACmd struct {
	Cert     string        `help:"Output file for the authority's certificate; give it to all nodes as --cluster-ca." default:"ca.pem" placeholder:"FILE"`
	Key      string        `help:"Output file for its key; keep it in a safe place, not on a node." default:"ca-key.pem" placeholder:"FILE"`
	ValidFor time.Duration `help:"Validity of the certificate; 0 means 10 years." placeholder:"TIME"`
}

// Help is shown by cert ca --help.
func (certCACmd) Help() string {
	return `Examples:

    vectord cert ca
    vectord cert node n1
    vectord serve --cluster-listen 10.0.0.1:6336 --cluster-ca ca.pem --cluster-cert n1.pem --cluster-key n1-key.pem

Existing files are not overwritten.`
}

// Run creates the authority.
func (c *certCACmd) Run(s *session) error {
	if err := transport.CreateAuthority(c.Cert, c.Key, c.ValidFor); err != nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout,
		"%s is the cluster's authority. Do not keep %s on a node: anyone who has it can create nodes.\n", c.Cert, c.Key)
	return err
}

type certNodeCmd struct {
	Name     string        `arg:"" help:"Name of the node, for people who look at the certificate."`
	CA       string        `help:"File with the authority's certificate." name:"ca" default:"ca.pem" placeholder:"FILE"`
	CAKey    string        `help:"File with its key." name:"ca-key" default:"ca-key.pem" placeholder:"FILE"`
	Cert     string        `help:"Output file for the node's certificate; default: NAME.pem." placeholder:"FILE"`
	Key      string        `help:"Output file for its key; default: NAME-key.pem." placeholder:"FILE"`
	ValidFor time.Duration `help:"Validity of the certificate, at most that of the authority; 0 means one year." placeholder:"TIME"`
}

// Run creates the certificate.
func (c *certNodeCmd) Run(s *session) error {
	cert, key := cmp.Or(c.Cert, c.Name+".pem"), cmp.Or(c.Key, c.Name+"-key.pem")
	if err := transport.CreateCertificate(c.CA, c.CAKey, cert, key, c.Name, c.ValidFor); err != nil {
		return err
	}
	_, err := fmt.Fprintf(s.Stdout, "%s and %s are for node %s\n", cert, key, c.Name)
	return err
}
