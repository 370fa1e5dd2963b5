package shop;

import org.springframework.data.jpa.repository.JpaRepository;

interface Invoices extends JpaRepository<Shop.Invoice, Long> {}
