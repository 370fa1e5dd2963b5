// An application's CommonJS code, which the tests of each runner call.
const { enqueue } = require("commitsend/pg");

exports.placeOrder = (tx, id) => enqueue(tx, "orders", { id }, { type: "order.placed", key: id });
