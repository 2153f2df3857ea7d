import { createHash } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { appendTo, JournalCheck, NO_RECORDS, type StoredJournalRecord } from '../../src/market/core/ledger/journal.ts';
import {
  accountOf,
  availableMicro,
  type Entry,
  enter,
  imbalanceOf,
  type JournaledEntry,
  newLedger,
  pruneTransfers,
  TRANSFER_RETENTION_S,
} from '../../src/market/core/ledger/ledger.ts';
import { costMicro, formatCredits, parseCredits, plus } from '../../src/market/core/ledger/money.ts';
import { statementCsv, statementOf } from '../../src/market/core/ledger/statement.ts';

const pay = (id: string, from: string, to: string, amountMicro: number, kind: 'pay' | 'pend' = 'pay'): Entry => ({
  kind,
  id,
  from,
  to,
  amountMicro,
  what: 'test',
});

describe('amounts', () => {
  it('are read and written exactly, up to the last micro-credit', async () => {
    const any = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
    await fc.assert(
      fc.property(any, (micro) => {
        expect(parseCredits(formatCredits(micro))).toBe(micro);
      }),
    );
    expect(['20', '0.02', '0.000001'].map(parseCredits)).toEqual([20_000_000, 20_000, 1]);
    expect([-20_000, 0, 1_500_000].map(formatCredits)).toEqual(['-0.02', '0', '1.5']);
  });

  it.each(['', '-1', '1e3', '0.0000001', '1,5', 'NaN', '99999999999', '9999999999'])('%j is refused', (text) => {
    expect(() => parseCredits(text)).toThrowError(expect.objectContaining({ code: 'HELIO-7001' }));
  });

  it('that do not fit into an account are refused, and not rounded', () => {
    expect(() => plus(Number.MAX_SAFE_INTEGER, 1)).toThrow('more than an account can hold');
    expect(() => costMicro(1e15, 1e12, 1)).toThrow('more than an account can hold');
    // The intermediate product exceeds the exact range of a double.
    expect(costMicro(9_007_199_254_740_991, 999_999, 1_000_000)).toBe(9_007_190_247_541_736);
  });
});

describe('a ledger', () => {
  it('holds what is pending, and moves it once', () => {
    const ledger = newLedger();
    enter(ledger, pay('in', 'outside', 'a', 100), 0);
    enter(ledger, pay('p', 'a', 'b', 60, 'pend'), 1);
    expect([availableMicro(ledger, 'a'), accountOf(ledger, 'b').balanceMicro]).toEqual([40, 0]);
    expect(() => enter(ledger, pay('q', 'a', 'b', 41), 1)).toThrowError(
      expect.objectContaining({ code: 'HELIO-7003' }),
    );
    const post: Entry = { kind: 'post', id: 'p', amountMicro: 50 };
    expect(enter(ledger, post, 2)).toMatchObject({ from: 'a', to: 'b', amountMicro: 50 });
    expect(enter(ledger, post, 3)).toBeUndefined();
    expect([availableMicro(ledger, 'a'), availableMicro(ledger, 'b')]).toEqual([50, 50]);
    expect(() => enter(ledger, { kind: 'void', id: 'p' }, 3)).toThrow('posted already');
    expect(() => enter(ledger, pay('in', 'outside', 'a', 101), 3)).toThrow('A different transfer');
  });

  it('prunes completed transfers, but keeps pending ones and top-ups', () => {
    const ledger = newLedger();
    enter(ledger, pay('in', 'outside', 'a', 100), 0);
    enter(ledger, pay('x', 'a', 'b', 10), 0);
    enter(ledger, pay('p', 'a', 'b', 60, 'pend'), 0);
    ledger.transfers.keep();
    pruneTransfers(ledger, TRANSFER_RETENTION_S + 1);
    expect([...ledger.transfers.entries()].map(([id]) => id)).toEqual(['in', 'p']);
  });

  const account = fc.constantFrom('outside', 'a', 'b', 'constructor', 'debt:a');
  const id = fc.constantFrom('1', '2', '3', '4', '5', '6', '__proto__');
  const amountMicro = fc.oneof(
    fc.integer({ min: -2, max: 50 }),
    fc.constantFrom(Number.MAX_SAFE_INTEGER, 0.5, Number.NaN),
  );
  const entry: fc.Arbitrary<Entry> = fc.oneof(
    fc.record({
      kind: fc.constantFrom('pay' as const, 'pend' as const),
      id,
      from: account,
      to: account,
      amountMicro,
      what: fc.constant('w'),
    }),
    fc.record({ kind: fc.constant('post' as const), id, amountMicro }),
    fc.record({ kind: fc.constant('void' as const), id }),
  );

  it('always sums to zero, is idempotent, and replays to the same state', async () => {
    await fc.assert(
      fc.property(fc.array(entry, { maxLength: 60 }), (asked) => {
        const ledger = newLedger();
        const kept: JournaledEntry[] = [];
        for (const each of asked) {
          try {
            const entered = enter(ledger, each, 0);
            if (entered !== undefined) kept.push(entered);
            ledger.accounts.keep();
            ledger.transfers.keep();
          } catch (error) {
            expect((error as { code?: string }).code).toMatch(/^HELIO-700[123]$/);
            ledger.accounts.drop();
            ledger.transfers.drop();
          }
          expect(imbalanceOf(ledger)).toBeUndefined();
        }
        const moving = kept.filter(({ kind }) => kind === 'pay' || kind === 'post').map((each) => each.id);
        expect(new Set(moving).size).toBe(moving.length);
        const again = newLedger();
        for (const each of kept) enter(again, each, 0);
        expect(Object.fromEntries(again.accounts.entries())).toEqual(Object.fromEntries(ledger.accounts.entries()));
      }),
    );
  });
});

describe('a journal', () => {
  /** Builds a following record with valid hashes. */
  const withText = ({ number, hash }: StoredJournalRecord, text: string): StoredJournalRecord => {
    const sha256 = (of: string) => createHash('sha256').update(of).digest('hex');
    return { number: number + 1, text, contentHash: sha256(text), hash: sha256(`${hash}\n${sha256(text)}`) };
  };
  const journal = (): StoredJournalRecord[] => {
    const entries = [
      pay('in', 'outside', 'a', 100),
      pay('x', 'a', 'b', 30),
      pay('y', 'b', 'a', 10),
    ] as JournaledEntry[];
    let head = NO_RECORDS;
    return entries.map((each, i) => {
      const record = appendTo(head, { atS: i, by: null, events: [], entries: [each] });
      head = { number: record.number, hash: record.hash };
      return record;
    });
  };
  const checked = (records: readonly StoredJournalRecord[]): JournalCheck => {
    const check = new JournalCheck();
    for (const each of records) check.take(each);
    check.end();
    return check;
  };

  it('reproduces the balances when it is complete', () => {
    const { ledger, isWhole } = checked(journal());
    expect([isWhole, accountOf(ledger, 'a').balanceMicro, accountOf(ledger, 'b').balanceMicro]).toEqual([true, 80, 20]);
  });

  it('can be verified by a reader who sees only some contents', () => {
    const some = journal().map((each) => (each.number === 2 ? { ...each, text: null } : each));
    const { isWhole, head } = checked(some);
    expect([isWhole, head.hash]).toEqual([false, journal()[2]!.hash]);
  });

  it.each([
    [
      'changed',
      (all: StoredJournalRecord[]) => all.with(1, { ...all[1]!, text: all[1]!.text!.replace('30', '31') }),
      'record 2',
    ],
    ['left out', (all: StoredJournalRecord[]) => all.toSpliced(1, 1), 'record 3'],
    [
      'forged, with a matching hash',
      (all: StoredJournalRecord[]) => {
        const forged = appendTo({ number: 1, hash: 'x' }, { atS: 1, by: null, events: [], entries: [] });
        return all.with(1, forged);
      },
      'record 2',
    ],
    [
      'not covered',
      (all: StoredJournalRecord[]) => {
        const { number, hash } = all[2]!;
        return [
          ...all,
          appendTo(
            { number, hash },
            { atS: 3, by: null, events: [], entries: [pay('z', 'b', 'a', 1_000) as JournaledEntry] },
          ),
        ];
      },
      'record 4',
    ],
  ])('detects a record that was %s', (_, change, where) => {
    expect(() => checked(change(journal()))).toThrow(where);
  });

  it.each([
    ['{}', 'this version cannot read it'],
    ['null', 'this version cannot read it'],
    ['cut {', 'this version cannot read it'],
    [
      '{"number":4,"atS":3,"entries":[{"kind":"split","id":"a","from":"b","to":"c","amountMicro":1,"what":""}]}',
      'this version cannot read it',
    ],
    ['{"number":2,"atS":3,"entries":[]}', 'its content has the record number 2'],
  ])('reports what is wrong with a record like %s, even if its hashes are valid', (text, why) => {
    expect(() => checked([...journal(), withText(journal()[2]!, text)])).toThrow(`record 4: ${why}`);
  });
});

it('a statement lists each transfer with its balance, and escapes spreadsheet formulas', () => {
  const entries = [
    { kind: 'pay', id: 'in', from: 'outside', to: 'a', amountMicro: 1_500_000, what: '=HYPERLINK("http://x")' },
    { kind: 'pend', id: 'p', from: 'a', to: 'b', amountMicro: 500_000, what: 'work' },
    { kind: 'post', id: 'p', from: 'a', to: 'b', amountMicro: 250_000, what: 'work, merged' },
  ] as const;
  const lines = statementOf('a', [{ number: 7, atS: 0, by: null, events: [], entries }]);
  expect(lines.map(({ amountMicro, balanceMicro }) => [amountMicro, balanceMicro])).toEqual([
    [1_500_000, 1_500_000],
    [-250_000, 1_250_000],
  ]);
  expect(statementCsv(lines)).toBe(
    [
      'record,time,what,with,credits,balance,transfer',
      `7,1970-01-01T00:00:00.000Z,"'=HYPERLINK(""http://x"")",outside,1.5,1.5,in`,
      '7,1970-01-01T00:00:00.000Z,"work, merged",b,-0.25,1.25,p',
      '',
    ].join('\r\n'),
  );
});
