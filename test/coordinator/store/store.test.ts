import { rmSync, writeFileSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { describe, expect, it } from 'vitest';
import type { Event } from '../../../src/coordinator/core/events.ts';
import { trainingProgressOf } from '../../../src/coordinator/core/faults/rollback.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import { entriesOf } from '../../../src/coordinator/core/persistent-map.ts';
import { recover } from '../../../src/coordinator/recovery.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { StoreClosedError } from '../../../src/coordinator/store/database.ts';
import { insertReceipts, type SignedReceipt, selectReceipts } from '../../../src/coordinator/store/receipts.ts';
import type { MergeRecord } from '../../../src/coordinator/store/run-store.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import { migrate } from '../../../src/migrations/store-schema.ts';
import { newFile, storePlaces } from '../places.ts';
import { writeSchema3 } from '../schema-3.ts';
import { settingsFor } from '../world.ts';

const settings = settingsFor({}, { expectedIslands: 1 });
const state = initialState(settings);
const what: MergeRecord = {
  contributions: [
    { island: 'a', key: 'k', round: 1, steps: 10, tokens: 990, length: 0.1 + 0.2, weight: 990, sha256: 'ff' },
    { island: 'b', key: 'l', round: 3, steps: 0, tokens: 0, weight: 0, sha256: '' },
  ],
  runStep: 10,
  progress: 10.333333333333334,
  nextStep: 20,
};
const left = (island: string): Event => ({ kind: 'left', island, reason: 'test' });

const here = storePlaces();

describe.each(here)('a run store in %s', (_, newPlace) => {
  const opened = async (place = newPlace()) => {
    return { place, store: await SqlRunStore.open(await place.open(), place.run) };
  };

  it('returns to a restore point with its pins, and releases what came after it', async () => {
    const { place, store } = await opened();
    const at = (merges: number) => ({ ...state, merges });
    const best = (merges: number) => ({
      model: { merges, runStep: merges, loss: 1, accuracy: null, medianLoss: 1 },
      blobs: { parameters: `best-${merges}` },
    });
    const point = (merges: number) => ({
      progress: trainingProgressOf(at(merges)),
      blobs: { parameters: `weights-${merges}` },
      best: best(merges),
      optimizer: undefined,
    });
    const checkpoint = async (merges: number): Promise<readonly string[]> => {
      const [id, seq] = [`00000${merges}`, store.append(0, left('a'))];
      await store.saveCheckpoint({ id, seq, state: at(merges), blobs: { parameters: `weights-${merges}` } });
      return store.commitCheckpoint(id, 2);
    };
    await store.beginSession(settings);
    await checkpoint(1);
    await store.saveRestorePoint('cheater', point(1));
    await store.saveRestorePoint('twin', point(1));
    await checkpoint(2);
    await store.saveRestorePoint('later', point(2));
    expect(await checkpoint(3)).toEqual([]);
    await store.pin('best', best(3));
    await store.pin('candidate', { model: { merges: 3 }, blobs: { parameters: 'candidate' } });
    await store.pin('optimizer', { model: { island: 'a', key: 'k', merges: 3, bytes: 1 }, blobs: { 0: 'moments' } });
    expect(await store.dropRestorePoint('twin')).toEqual([]);

    const released = await store.rollBack('cheater', { state: at(4), blobs: { parameters: 'weights-1' } });
    expect(released.toSorted()).toEqual(['best-2', 'best-3', 'candidate', 'moments', 'weights-2', 'weights-3']);
    await store.close();
    const { store: again } = await opened(place);
    expect((await again.history()).checkpoint?.state.merges).toBe(4);
    expect(await again.checkpoints()).toEqual([]);
    expect(await again.restorePointIds()).toEqual(['later']);
    expect(await again.restorePoint('later')).toEqual(point(1));
    expect(await again.pinned('best')).toEqual(best(1));
    await again.close();
  });

  it('keeps events in their order, also those not yet flushed, across a reopening', async () => {
    const { place, store } = await opened();
    await store.beginSession(settings);
    for (let i = 0; i < 12_345; i++) expect(store.append(i, left(`island-${i}`))).toBe(i + 1);
    await store.close();
    const { store: again } = await opened(place);
    const { events, sessions } = await again.history();
    expect(events.map((e) => e.atMs)).toEqual(Array.from({ length: 12_345 }, (_, i) => i));
    expect(events[77]!.event).toEqual(left('island-77'));
    expect(sessions).toEqual([{ seq: 0, settings }]);
    expect(again.append(0, left('a'))).toBe(12_346);
    await again.close();
  });

  it('completes the reads that began before it closed, and refuses later ones', async () => {
    const { store } = await opened();
    const [before, closed] = [store.blobs(), store.close()];
    await expect(store.blobs()).rejects.toThrow(StoreClosedError);
    await closed;
    expect(await before).toEqual([]);
    await expect(store.blobs()).rejects.toThrow(StoreClosedError);
  });

  describe('deletes receipts', () => {
    const DAY_S = 86_400;
    const NOW_S = 1_800_000_000;
    const receipt = (merged: number, atS: number, fragment = 0): SignedReceipt => ({
      receipt: {
        run: 'r',
        island: 'a',
        key: 'k',
        fragment,
        version: merged - 1,
        merged,
        round: merged,
        steps: 1,
        tokens: 1,
        share: 1,
        hash: 'h',
        atS,
        handedIn: 's',
      },
      signature: 's',
    });
    /** Stores receipts for merges at these times, and returns those that remain. */
    const keptOf = async (times: readonly number[]): Promise<readonly number[]> => {
      const { store } = await opened();
      for (const [i, atS] of times.entries()) await store.addReceipts([receipt(i + 1, atS)], atS);
      const kept = await store.receipts(null);
      await store.close();
      return kept.map((each) => each.receipt.merged).toSorted((a, b) => a - b);
    };
    const from = (first: number, count: number): number[] => Array.from({ length: count }, (_, i) => first + i);

    it('after 400 days', async () => {
      const daily = from(0, 512).map((day) => NOW_S + day * DAY_S);
      expect(await keptOf(daily)).toEqual(from(512 - 400, 401));
    });

    it('per fragment, and only on request', async () => {
      const { store } = await opened();
      const at = (day: number): number => NOW_S + day * DAY_S;
      for (let day = 0; day <= 410; day++) {
        await store.addReceipts([receipt(day + 1, at(day))]);
        if (day % 10 === 0) await store.addReceipts([receipt(day / 10 + 1, at(day), 1)]);
      }
      expect(await store.receipts(null)).toHaveLength(411 + 42);
      await store.addReceipts([], at(410));
      const kept = await store.receipts(null);
      await store.close();
      const of = (fragment: number): number => kept.filter(({ receipt: each }) => each.fragment === fragment).length;
      // A gap between merges counts as a day at most, so the second fragment has aged 41 days.
      expect([of(0), of(1)]).toEqual([401, 42]);
    });

    it('except those signed just before a clock at 1970 was corrected', async () => {
      const wrong = from(0, 60).map((minute) => 60 * minute);
      const right = from(0, 68).map((minute) => NOW_S + 60 * minute);
      expect(await keptOf([...wrong, ...right])).toEqual(from(1, 128));
    });

    it('except when the clock jumps years ahead and is corrected', async () => {
      const before = from(0, 60).map((minute) => NOW_S + 60 * minute);
      const ahead = from(60, 68).map((minute) => NOW_S + 3_000 * DAY_S + 60 * minute);
      const after = from(128, 64).map((minute) => NOW_S + 60 * minute);
      expect(await keptOf([...before, ...ahead])).toEqual(from(1, 128));
      expect(await keptOf([...before, ...ahead, ...after])).toEqual(from(1, 192));
    });

    it('except when the clock repeatedly falls back to 1970', async () => {
      const times = from(0, 256).map((minute) => (minute % 8 < 4 ? NOW_S : 0) + 60 * minute);
      expect(await keptOf(times)).toEqual(from(1, 256));
    });
  });

  it('returns the latest complete checkpoint and later events, ignoring one in progress', async () => {
    const { place, store } = await opened();
    const blobs = { parameters: 'aa' };
    expect(await store.history()).toMatchObject({ checkpoint: undefined, events: [], sessions: [] });
    store.append(1, left('a'));
    await store.saveCheckpoint({ id: '000001', seq: 1, state: { ...state, merges: 1 }, blobs });
    store.append(2, left('b'));
    expect((await store.history()).checkpoint).toBeUndefined();
    await store.commitCheckpoint('000001', 2, ['c']);
    await store.commitMerge({ seq: 2, fragment: 0, version: 7, blob: 'bb', what });
    await store.saveCheckpoint({ id: '000002', seq: 2, state: { ...state, merges: 2 }, blobs });
    await store.close();
    const { store: again } = await opened(place);
    expect(await again.history()).toEqual({
      checkpoint: { id: '000001', seq: 1, state: { ...state, merges: 1 }, blobs, islandsSaved: true, missing: ['c'] },
      events: [{ seq: 2, atMs: 2, event: left('b') }],
      merges: [{ seq: 2, fragment: 0, version: 7, blob: 'bb', what }],
      sessions: [],
    });
    await again.close();
  });

  it('keeps pinned weights across checkpoints and a reopening, without keeping the log', async () => {
    const { place, store } = await opened();
    const model = { merges: 1, runStep: 10, loss: 3, accuracy: null, medianLoss: 3 };
    await store.pin('best', { model, blobs: { parameters: 'p1' } });
    await store.pin('candidate', { model, blobs: { parameters: 'p2' } });
    for (let n = 1; n <= 2; n++) {
      await store.commitMerge({ seq: store.append(n, left('a')), fragment: 0, version: n, blob: `m${n}`, what: null });
      await store.saveCheckpoint({ id: `00000${n}`, seq: n, state, blobs: { parameters: `p${n}` } });
      expect(await store.commitCheckpoint(`00000${n}`, 1)).toEqual([`m${n}`]);
    }
    await store.close();
    const { store: again } = await opened(place);
    expect(await again.pinned('best')).toEqual({ model, blobs: { parameters: 'p1' } });
    expect((await again.blobs()).toSorted()).toEqual(['p1', 'p2']);
    expect((await again.checkpoints()).map(({ id }) => id)).toEqual(['000002']);
    // The checkpoint still refers to the candidate's blob.
    expect([await again.pin('candidate', undefined), await again.pin('best', undefined)]).toEqual([[], ['p1']]);
    await again.close();
  });

  it('deletes old checkpoints, and returns the unreferenced blobs', async () => {
    const { store } = await opened();
    const save = (n: number) =>
      store.saveCheckpoint({ id: `00000${n}`, seq: n, state, blobs: { parameters: `p${n}`, same: 's' } });
    for (let n = 1; n <= 4; n++) store.append(n, left('a'));
    for (let n = 1; n <= 4; n++)
      await store.commitMerge({ seq: n, fragment: 0, version: n, blob: `m${n}`, what: null });
    await save(1);
    await save(2);
    expect(await store.commitCheckpoint('000002', 2)).toEqual(['m1', 'm2', 'p1']);
    await save(3);
    expect(await store.commitCheckpoint('000003', 2)).toEqual([]);
    await save(4);
    expect(await store.commitCheckpoint('000004', 2)).toEqual(['m3', 'p2']);
    expect((await store.blobs()).toSorted()).toEqual(['m4', 'p3', 'p4', 's']);
    await store.close();
  });

  it('keeps the shutdown snapshot until a newer checkpoint exists', async () => {
    const { place, store } = await opened();
    const save = (n: number) =>
      store.saveCheckpoint({ id: `00000${n}`, seq: n, state, blobs: { parameters: `p${n}` } });
    store.append(1, left('a'));
    await save(1);
    await store.commitCheckpoint('000001', 1);
    store.append(2, left('b'));
    await store.saveSuspended({ state: { ...state, merges: 7 }, blobs: { parameters: 's1' } });
    await store.close();
    const { store: again } = await opened(place);
    const { checkpoint, events } = await again.history();
    expect(checkpoint).toMatchObject({
      seq: 2,
      islandsSaved: false,
      blobs: { parameters: 's1' },
      state: { merges: 7 },
    });
    expect(events).toEqual([]);
    again.append(3, left('c'));
    await again.saveSuspended({ state: { ...state, merges: 8 }, blobs: { parameters: 's2' } });
    expect((await again.history()).checkpoint).toMatchObject({ seq: 3, state: { merges: 8 } });
    expect((await again.blobs()).toSorted()).toEqual(['p1', 's2']);
    again.append(4, left('d'));
    await again.saveCheckpoint({ id: '000002', seq: 4, state, blobs: { parameters: 'p2' } });
    expect((await again.commitCheckpoint('000002', 1)).toSorted()).toEqual(['p1', 's2']);
    expect((await again.history()).checkpoint).toMatchObject({ id: '000002', islandsSaved: true });
    await again.close();
  });

  it('truncates the log, and continues numbering from there', async () => {
    const { store } = await opened();
    for (let n = 1; n <= 5; n++) store.append(n, left('a'));
    await store.flush();
    await store.truncate(3);
    expect((await store.history()).events.map((e) => e.seq)).toEqual([1, 2, 3]);
    expect(store.append(9, left('b'))).toBe(4);
    await store.close();
  });

  it('refuses to commit a fragment version twice, and rolls back its events', async () => {
    const { store } = await opened();
    store.append(1, left('a'));
    await store.commitMerge({ seq: 1, fragment: 0, version: 1, blob: 'a', what: null });
    store.append(2, left('b'));
    await expect(store.commitMerge({ seq: 2, fragment: 0, version: 1, blob: 'b', what: null })).rejects.toThrow(
      /HELIO|unique|UNIQUE/,
    );
  });

  it('rolls back a failed transaction, and runs the next one', async () => {
    const { open } = newPlace();
    const database = await open();
    await database.transact((t) => t.query('CREATE TABLE IF NOT EXISTS numbers (n BIGINT PRIMARY KEY)'));
    await database.transact((t) => t.query('DELETE FROM numbers'));
    const failing = database.transact(async ({ query }) => {
      await query('INSERT INTO numbers (n) VALUES (1)');
      throw new Error('on second thoughts');
    });
    await expect(failing).rejects.toThrow('on second thoughts');
    const twice = database.transact(async ({ query }) => {
      for (let i = 0; i < 2; i++) await query('INSERT INTO numbers (n) VALUES (2)');
    });
    await expect(twice).rejects.toThrow(/unique/i);
    await database.transact(({ query }) => query('INSERT INTO numbers (n) VALUES (3)'));
    const rows = await database.transact(({ query }) => query('SELECT n FROM numbers'));
    expect(rows.map(({ n }) => Number(n))).toEqual([3]);
    await database.close();
  });

  it('has one owner, and refuses a second process', async () => {
    const { place, store } = await opened();
    await expect(place.open().then((database) => SqlRunStore.open(database, place.run))).rejects.toMatchObject({
      code: 'HELIO-3005',
      what: expect.stringContaining('held by another process'),
    });
    await store.close();
    await (await opened(place)).store.close();
  });

  it('of schema 3 is migrated on opening, and its run keeps every merge', async () => {
    const place = newPlace(true);
    const database = await place.open();
    await writeSchema3(database, place.run, settings);
    await database.close();
    for (let time = 0; time < 2; time++) {
      const { store } = await opened(place);
      const history = await store.history();
      expect(history.checkpoint).toMatchObject({ id: '000001', seq: 40, islandsSaved: true, missing: [] });
      expect(history.merges).toEqual([{ seq: 42, fragment: 0, version: 2, blob: 'bb', what: null }]);
      const { state: recovered, records } = recover(history)!;
      expect(records).toMatchObject([{ kind: 'merge', version: 2 }]);
      expect(recovered).toMatchObject({
        merges: 2,
        mergedTokens: 2000,
        evaluation: { id: 3 },
        partTokens: [],
        early: { size: 0 },
      });
      expect(recovered.fragments).toMatchObject([{ version: 2, runStep: 20 }]);
      expect(entriesOf(recovered.banned)).toEqual([['key-9', 'not finite']]);
      expect(islandOf(recovered.islands, 'island-1')).toMatchObject({
        merged: [2],
        offences: 1,
        evaluates: true,
        lapses: 0,
      });
      // The run can resume.
      const back = transition(settings, recovered, { kind: 'recovered', trainedMs: 1 }, 0).state;
      const joined = { kind: 'joined', island: 'island-1', key: 'key-1', invitation: null, holds: [] } as const;
      const { effects } = transition(settings, back, joined, 1);
      expect(effects).toContainEqual(expect.objectContaining({ kind: 'send-state', island: 'island-1' }));
      await store.close();
    }
    const { store } = await opened(place);
    store.append(1, left('a'));
    await store.commitMerge({ seq: 43, fragment: 0, version: 3, blob: 'cc', what });
    expect((await store.history()).merges.at(-1)).toEqual({ seq: 43, fragment: 0, version: 3, blob: 'cc', what });
    await store.close();
  });

  it('of 0.5.0 gets numbered receipts, and keeps the schema that 0.5.0 reads and writes', async () => {
    const place = newPlace(true);
    const signed = (merged: number, atS: number) =>
      ({ receipt: { island: 'a', fragment: 0, merged, atS }, signature: 's' }) as SignedReceipt;
    /** Writes as 0.5.0 does. @returns the schema version */
    const writeReleased = async (receipts: readonly SignedReceipt[]): Promise<unknown> => {
      const database = await place.open();
      const [row] = await database.transact(async (transaction) => {
        await migrate(transaction, database.place);
        await insertReceipts(transaction, place.run, receipts);
        return transaction.query("SELECT value FROM helio_meta WHERE name = 'schema'");
      });
      await database.close();
      return row!.value;
    };
    await writeReleased([signed(1, 500), signed(2, 600)]);
    const { store } = await opened(place);
    const old = await store.receipts(null, 0, 0);
    expect(old.map(({ receipt }) => receipt.merged).toSorted()).toEqual([1, 2]);
    // The clock is set back.
    await store.addReceipts([signed(4, 100)]);
    await store.close();
    expect(await writeReleased([signed(3, 50)])).toBe('4');
    const { store: reopened } = await opened(place);
    const added = await reopened.receipts(null, 0, old.at(-1)!.number! + 1);
    expect(added.map(({ receipt }) => receipt.merged)).toEqual([4, 3]);
    expect(await reopened.receipts('b', 0, 0)).toEqual([]);
    await reopened.close();

    const database = await place.open();
    const isPostgres = database.dialect === 'postgres';
    let plan = '';
    await database.transact(async ({ query }) => {
      // PostgreSQL would rather scan four rows.
      if (isPostgres) await query('SET LOCAL enable_sort = off');
      const explain: typeof query = async (sql, values) => {
        plan = JSON.stringify(await query(`EXPLAIN ${isPostgres ? '' : 'QUERY PLAN'} ${sql}`, values));
        return [];
      };
      await selectReceipts({ query: explain }, place.run, null, 0, 3);
    });
    await database.close();
    expect(plan).toContain('helio_receipts_by_number');
    expect(plan).not.toMatch(/Sort|TEMP B-TREE/);
  });

  it('of schema 3 that two runs share is migrated once', async (context) => {
    const place = newPlace(true);
    if (place.beside === undefined) return context.skip();
    const database = await place.open();
    await writeSchema3(database, place.run, settings);
    await database.close();
    const places = [place, place.beside('other'), place.beside('third')];
    const stores = await Promise.all(places.map(async (each) => (await opened(each)).store));
    expect((await stores[0]!.history()).merges).toHaveLength(1);
    await Promise.all(stores.map((store) => store.close()));
  });

  it('is created once when many runs open it concurrently', async (context) => {
    const place = newPlace(true);
    if (place.beside === undefined) return context.skip();
    await (await place.open()).close();
    const places = ['a', 'b', 'c', 'd', 'e'].map((run) => place.beside!(run));
    const stores = await Promise.all(places.map(async (each) => (await opened(each)).store));
    await Promise.all(stores.map((store) => store.close()));
  });

  it('of a version that is too old is not touched', async () => {
    const place = newPlace(true);
    const database = await place.open();
    await writeSchema3(database, place.run, settings);
    await database.transact((t) => t.query("UPDATE helio_meta SET value = '2' WHERE name = 'schema'"));
    await expect(SqlRunStore.open(database, place.run)).rejects.toMatchObject({
      code: 'HELIO-3001',
      what: expect.stringContaining('has version 2, and this Heliotrope reads versions 3 to 4'),
    });
    const [row] = await database.transact((t) => t.query("SELECT value FROM helio_meta WHERE name = 'schema'"));
    expect(row!.value).toBe('2');
    await database.close();
  });

  it('of a newer version is not touched', async () => {
    const { place, store } = await opened();
    await store.close();
    const database = await place.open();
    await database.transact((t) => t.query("UPDATE helio_meta SET value = '99' WHERE name = 'schema'"));
    await database.close();
    const newer = await place.open();
    await expect(SqlRunStore.open(newer, 'r')).rejects.toMatchObject({
      code: 'HELIO-3007',
      what: expect.stringContaining('has version 99, and this Heliotrope reads versions 3 to 4'),
      remedy: expect.stringContaining('newer Heliotrope'),
    });
    await newer.transact((t) => t.query("UPDATE helio_meta SET value = '4' WHERE name = 'schema'"));
    await newer.close();
  });
});

describe('a SQLite store without working file locks', () => {
  it('commits nothing after a takeover', async () => {
    const file = newFile();
    const database = openSqlite(file);
    const store = await SqlRunStore.open(database, 'r');
    store.append(1, left('a'));
    await store.flush();
    // Simulates a process on another machine, which sees no lock.
    await database.transact((t) => t.query('UPDATE helio_holders SET epoch = epoch + 1'));
    store.append(2, left('b'));
    await expect(store.flush()).rejects.toMatchObject({ code: 'HELIO-3005' });
    await store.close().catch(() => {});
    const again = await SqlRunStore.open(openSqlite(file), 'r');
    expect((await again.history()).events.map((e) => e.seq)).toEqual([1]);
    await again.close();
  });
});

describe('a damaged SQLite store', () => {
  it('that is empty is not treated as new', () => {
    const file = newFile();
    writeFileSync(file, '');
    expect(() => openSqlite(file)).toThrow('its contents are lost');
  });

  it('that was deleted while open accepts no more writes', async () => {
    const file = newFile();
    const store = await SqlRunStore.open(openSqlite(file), 'r');
    rmSync(file);
    store.append(1, left('a'));
    await expect(store.flush()).rejects.toMatchObject({
      code: 'HELIO-3001',
      what: expect.stringContaining('was deleted'),
    });
    await store.close().catch(() => {});
  });

  it('that is not a database is reported as damaged, and left unchanged', async () => {
    const foreign = newFile();
    writeFileSync(foreign, 'not a database, certainly not one of SQLite'.repeat(200));
    expect(() => openSqlite(foreign)).toThrow(expect.objectContaining({ code: 'HELIO-3001' }));
  });

  it('that opens but fails the integrity check is reported as damaged', () => {
    const file = newFile();
    const database = new DatabaseSync(file);
    database.exec('CREATE TABLE t (a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON; INSERT INTO t VALUES (0)');
    database.close();
    expect(() => openSqlite(file)).toThrow(
      expect.objectContaining({ code: 'HELIO-3001', what: expect.stringContaining('CHECK constraint failed') }),
    );
  });

  it('with a torn last record returns all earlier ones', async () => {
    const { cpSync, readFileSync, truncateSync } = await import('node:fs');
    const file = newFile();
    const store = await SqlRunStore.open(openSqlite(file), 'r');
    for (let n = 1; n <= 3; n++) {
      store.append(n, left('a'));
      await store.flush();
    }
    // Simulates a power cut: the WAL holds half of the last commit.
    const copy = newFile();
    cpSync(file, copy);
    cpSync(`${file}-wal`, `${copy}-wal`);
    await store.close();
    truncateSync(`${copy}-wal`, readFileSync(`${copy}-wal`).length - 2_000);
    const again = await SqlRunStore.open(openSqlite(copy), 'r');
    expect((await again.history()).events.map((e) => e.seq)).toEqual([1, 2]);
    await again.close();
  });
});
