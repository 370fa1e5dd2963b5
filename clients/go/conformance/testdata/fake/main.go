// Command fake tries to turn the fake on outside a test, which must fail.
package main

import "commitsend/outboxtest"

func main() {
	outboxtest.FakeAll[any](nil)
}
