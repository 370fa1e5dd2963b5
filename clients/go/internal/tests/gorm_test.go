package tests

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/google/uuid"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"commitsend"
	"commitsend/consumer"
	"commitsend/gormoutbox"
	"commitsend/internal/source"
)

// effect enqueues a message in its hook.
type effect struct{ Consumer string }

func (*effect) AfterCreate(tx *gorm.DB) error {
	_, err := gormoutbox.Enqueue(ctx, tx, simple)
	return err
}

func TestGORMOnPostgreSQL(t *testing.T) {
	db := must(sql.Open("pgx", databaseURL))
	t.Cleanup(func() { db.Close() })
	dialector := postgres.New(postgres.Config{Conn: db})
	expectGORM(t, dialector, "effect", func() int {
		return column[int]("select count(*) from outbox.message")[0]
	})

	orm := must(gorm.Open(dialector))
	must(0, orm.Use(gormoutbox.Schema("missing")))
	errorContains(t, orm.Table("effect").Create(&effect{}).Error, `schema "missing"`)
}

func expectGORM(t *testing.T, dialector gorm.Dialector, table string, messages func() int) {
	for _, prepare := range []bool{false, true} {
		orm := must(gorm.Open(dialector, &gorm.Config{PrepareStmt: prepare}))
		name, id, before := unique(), uuid.New(), messages()
		write := func(tx *gorm.DB) error {
			must(gormoutbox.EnqueueMany(ctx, tx, []commitsend.Message{simple, simple}))
			return tx.Table(table).Create(&effect{name}).Error
		}
		for _, result := range []error{errors.New("roll back"), nil} {
			work := func(tx *gorm.DB) error { return must(result, write(tx)) }
			equal(t, orm.Transaction(work), result)
			_, err := gormoutbox.Once(ctx, orm, name, id, func(_ context.Context, tx *gorm.DB) error {
				return work(tx)
			})
			equal(t, err, result)
		}
		b := start(t, must(gormoutbox.NewInbox(orm)), consumer.Config{Name: name},
			func(_ context.Context, tx *gorm.DB, _ consumer.Message) error { return write(tx) })
		await(t, b.deliver(ctx, source.Message{ID: id}))
		await(t, b.deliver(ctx, source.Message{}))
		equal(t, b.stop(), nil)

		_, err := gormoutbox.Enqueue(ctx, orm, simple)
		equal(t, err, gormoutbox.ErrNoTransaction)
		bare := orm.Session(&gorm.Session{SkipDefaultTransaction: true})
		equal(t, bare.Table(table).Create(&effect{}).Error, gormoutbox.ErrNoTransaction)
		var kept *gorm.DB
		must(0, orm.Transaction(func(tx *gorm.DB) error {
			kept = tx
			equal(t, must(gormoutbox.Accept(ctx, tx, name, id)), false)
			_, err := gormoutbox.NewInbox(tx)
			errorContains(t, err, "its own transactions")
			return nil
		}))
		_, err = gormoutbox.Enqueue(ctx, kept, simple)
		equal(t, err, sql.ErrTxDone)

		_, err = gormoutbox.CancelTimer(ctx, orm, name)
		equal(t, err, gormoutbox.ErrNoTransaction)
		tx := orm.Begin()
		defer tx.Rollback()
		expectCalls(t, gormCalls(tx))
		equal(t, tx.Rollback().Error, nil)

		var effects int64
		must(0, orm.Table(table).Where("consumer = ?", name).Count(&effects).Error)
		equal(t, []int{int(effects), messages() - before}, []int{3, 9})
	}
}
