package shop;

record OrderPlaced(long id, String customer, long amountCents) {
  static final String TYPE = "order.placed";
}
