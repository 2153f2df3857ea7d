import { z } from 'zod';
import { REGISTER_TYPE_NAMES } from './decode.ts';
import { parsePath } from './json-path.ts';
import { DEVICE_UNITS, type DeviceUnit, QUANTITIES, type Quantity, SIGNED, unitFits } from './reading.ts';

/**
 * A device in words: where its values are, and how each becomes a reading. One declaration is the validator, the type and the published
 * JSON Schema (schema/meter-template.schema.json). `{name}` in any text stands for a setting of the person whose device it is.
 */

const text = (most = 300) => z.string().min(1).max(most);
/** A whole setting, such as `{port}`. */
const placeholder = z.string().regex(/^\{[A-Za-z][A-Za-z0-9]{0,39}\}$/);
/** Settings are filled in as text: a number may come as one. */
const wholeNumber = (low: number, high: number) =>
  z.union([
    z.int().min(low).max(high),
    z
      .string()
      .regex(/^\d{1,5}$/)
      .refine((digits) => Number(digits) >= low && Number(digits) <= high, { error: `must be from ${low} to ${high}` }),
    placeholder,
  ]);
const port = wholeNumber(1, 65_535);
const yesOrNo = z.union([z.boolean(), z.enum(['true', 'false']), placeholder]);
const scale = z.number().min(-1e9).max(1e9).optional().describe('Multiplies the value; default 1.');
const optional = z
  .boolean()
  .optional()
  .describe(
    'The device may lack this field, register or topic. In a sum it then counts as 0; as a condition it holds.',
  );
const state = z.union([text(100), z.int()]);
const states = z.union([state, z.array(state).min(1).max(40)]).optional();
const is = states.describe('The value is a state: 1 for these states, otherwise 0.');
const isNot = states.describe('With `is`: the states that mean 0. Any other state is then reported as unknown.');
const aggregate = z
  .enum(['sum', 'mean', 'count'])
  .optional()
  .describe('Combines every match of the path, such as batteries[*].power.');
const jsonPath = text().refine((path) => parsePath(path.replace(/\{\w+\}/g, '0')) !== undefined, {
  error: 'no path; one is like a.b[0].c, list[field=value].c or ["odd name"].c',
});
/** It stays on the device: what begins with two slashes would name another one, and send it our password. */
const pathOnDevice = z
  .string()
  .max(500)
  .regex(/^\/(?![/\\])/, { error: 'must begin with one slash' });
/** One word of NUT's protocol. */
const nutName = z.string().regex(/^[\w.:-]{1,100}$|^\{[A-Za-z]\w{0,39}\}$/, { error: 'is no name of NUT' });
const register = z.enum(REGISTER_TYPE_NAMES);
const offset = z.int().min(0).max(1_000);

const TESTS = {
  above: z.number().optional().describe('Holds when the value is greater than this.'),
  below: z.number().optional().describe('Holds when the value is less than this.'),
  mask: z.int().min(1).max(0xffff).optional().describe('Holds when one of these bits is set.'),
  otherwise: text().optional().describe('Error message when the condition fails. Without it the term has no value.'),
};

/** A term with its `when`: conditions are terms of the same source, and hold when they are not 0. */
const guarded = <S extends z.ZodRawShape, C extends z.ZodType>(shape: S, condition: C) =>
  z.strictObject({
    ...shape,
    when: z.array(condition).min(1).max(5).optional().describe('The term has a value only while all of these hold.'),
  });
const term = <S extends z.ZodRawShape>(shape: S) => guarded(shape, z.strictObject({ ...shape, ...TESTS }));

const REGISTER = {
  register: z.int().min(0).max(65_535),
  kind: z.enum(['input', 'holding']).default('holding'),
  type: register,
  lowWordFirst: z.boolean().optional(),
  noneBits: z.boolean().optional().describe('The device says "none" by the highest or lowest number of the type.'),
  noneValue: z.int().optional().describe('The number by which this device says "none", such as 0x7fffffff.'),
  is,
  isNot,
  scale,
  optional,
};
const POINT = {
  sunspec: z.array(z.int().min(1).max(65_534)).min(1).max(20).describe('Models that have the point at this offset.'),
  offset: offset.describe('Registers from the beginning of the model, its id and length counted.'),
  type: register,
  scaleFactor: offset.optional().describe('Offset of the register with the power of ten.'),
  modules: z
    .enum(['pv', 'charge', 'discharge'])
    .optional()
    .describe('For model 160 of a hybrid inverter: sums these modules. The offset then counts within a module.'),
  unlessHybrid: z.boolean().optional().describe('No value on a hybrid inverter with model 160.'),
  is,
  isNot,
  scale,
  optional,
};

const TERMS = {
  http: term({
    get: pathOnDevice.describe('Path and query, after the url.'),
    path: jsonPath.optional().describe('Where in the JSON of the answer; without it the answer is the value itself.'),
    aggregate,
    is,
    isNot,
    scale,
    optional,
  }),
  modbus: z.union([term(REGISTER), term(POINT)]),
  mqtt: term({ topic: text(), path: jsonPath.optional(), aggregate, is, isNot, scale, optional }),
  'home-assistant': term({ entity: text(), is, isNot, scale, optional }),
  nut: term({ variable: nutName, is, isNot, scale, optional }),
} as const;

export type Source = keyof typeof TERMS;

/** A term; several added, as the phases of a meter; several multiplied, as a load in percent and a rated power; or the first that the device has. */
const expression = <T extends z.ZodType>(term: T) => {
  const simple = z.union([
    term,
    z.strictObject({ sum: z.array(term).min(1).max(20) }),
    z.strictObject({ product: z.array(term).min(2).max(4), scale }),
  ]);
  return z.union([simple, z.strictObject({ first: z.array(simple).min(1).max(10) })]);
};

const value = <T extends z.ZodType>(term: T) =>
  z.strictObject({
    quantity: z.union([z.enum(QUANTITIES), placeholder]).describe('What it is, in Heliotrope’s words.'),
    unit: z.enum(DEVICE_UNITS).optional().describe('The device’s unit. Home Assistant says it itself.'),
    scale,
    sign: z
      .union([z.literal(1), z.literal(-1)])
      .default(1)
      .describe('-1 where the device counts export or charging as positive.'),
    none: z
      .number()
      .optional()
      .describe('What it means when the device says "none", where its maker documents that: an inverter asleep is 0.'),
    optional: z
      .boolean()
      .optional()
      .describe('The home may lack this part, such as a battery: no value then means "not installed".'),
    absolute: z
      .boolean()
      .optional()
      .describe('For pv-power: the sign is dropped, because models differ in how they report production.'),
    quality: z
      .enum(['measured', 'modelled'])
      .default('measured')
      .describe('modelled: the device computes it from something else.'),
    from: expression(term),
  });

const common = {
  name: text(80).describe('What the device is called.'),
  about: text(300).describe('One line for `heliotrope meters list`.'),
  notes: text(600).optional().describe('What its owner has to switch on, and where.'),
  settings: z
    .record(
      z.string().regex(/^[A-Za-z][A-Za-z0-9]{0,39}$/),
      z.strictObject({
        about: text(200),
        default: z.union([z.string().max(300), z.number(), z.boolean()]).optional(),
        optional: z.boolean().optional().describe('What names it is left out when it is not given.'),
        secret: z.boolean().optional().describe('Never printed.'),
      }),
    )
    .default({})
    .describe('What the owner says of this one device; {name} stands for it in other texts.'),
  aggregator: z
    .boolean()
    .optional()
    .describe('It reports the totals of the whole home, as an energy manager does. Other meters are not added.'),
  staleAfterS: z.number().min(1).max(86_400).default(120).describe('Older values count as unknown.'),
  timeoutS: z.number().min(0.1).max(60).default(5).describe('How long an answer may take.'),
};
const values = <T extends z.ZodType>(term: T) => z.array(value(term)).min(1).max(50);

const authorization = z.discriminatedUnion('kind', [
  z.strictObject({ kind: z.literal('basic'), user: text(), password: z.string().max(300) }),
  z.strictObject({ kind: z.literal('digest'), user: text(), password: z.string().max(300) }),
  z.strictObject({ kind: z.literal('bearer'), token: text(4_000) }),
]);

const variants = {
  http: z.strictObject({
    source: z.literal('http'),
    ...common,
    url: text().describe('http://{host} or https://{host}'),
    selfSigned: yesOrNo.default(false).describe('Accept a certificate that nobody vouches for, as home devices have.'),
    authorization: authorization.optional(),
    login: z
      .strictObject({
        post: pathOnDevice,
        body: z.record(text(40), z.union([z.string().max(300), z.number(), z.boolean()])),
        token: jsonPath.optional().describe('Where in its answer the bearer token is.'),
        cookies: z.boolean().optional().describe('Its cookies are sent with what follows.'),
      })
      .optional(),
    values: values(TERMS.http),
  }),
  modbus: z.strictObject({
    source: z.literal('modbus'),
    ...common,
    host: text(),
    port: port.default(502),
    unit: wholeNumber(0, 255).describe('Unit id (slave id).'),
    connectDelayS: z.number().min(0).max(10).optional().describe('Wait after connecting, before the first request.'),
    requestDelayS: z.number().min(0).max(1).optional().describe('Wait before each request.'),
    values: values(TERMS.modbus),
  }),
  mqtt: z.strictObject({
    source: z.literal('mqtt'),
    ...common,
    url: text().describe('mqtt://{host}:{port}, or mqtts:'),
    selfSigned: yesOrNo.default(false),
    user: text().optional(),
    password: z.string().max(300).optional(),
    keepAlive: z
      .strictObject({ topic: text(), payload: z.string().max(300).default(''), everyS: z.number().min(1).max(3_600) })
      .optional()
      .describe('What the device wants to hear so that it goes on publishing.'),
    values: values(TERMS.mqtt),
  }),
  'home-assistant': z.strictObject({
    source: z.literal('home-assistant'),
    ...common,
    url: text().describe('http://{host}:{port}, or https:'),
    selfSigned: yesOrNo.default(false),
    token: text(4_000),
    values: z
      .union([z.literal('energy-dashboard'), values(TERMS['home-assistant'])])
      .describe('energy-dashboard: what its Energy settings name.'),
  }),
  nut: z.strictObject({
    source: z.literal('nut'),
    ...common,
    host: text(),
    port: port.default(3493),
    ups: nutName,
    user: text(100).optional(),
    password: z.string().max(300).optional(),
    values: values(TERMS.nut),
  }),
} as const;

export const templateSchema = z
  .discriminatedUnion('source', [
    variants.http,
    variants.modbus,
    variants.mqtt,
    variants['home-assistant'],
    variants.nut,
  ])
  .superRefine((template, { addIssue }) => {
    if (template.values === 'energy-dashboard') return;
    for (const [i, { quantity, unit, sign }] of template.values.entries()) {
      const issue = (key: string, message: string): void =>
        addIssue({ code: 'custom', path: ['values', i, key], message });
      if (unit === undefined && template.source !== 'home-assistant')
        issue('unit', 'is missing: say in which unit the device has it');
      if (!isQuantity(quantity)) continue;
      if (unit !== undefined && !unitFits(quantity, unit)) issue('unit', `${unit} is no unit of ${quantity}`);
      if (sign === -1 && !SIGNED.has(quantity)) issue('sign', `${quantity} has no direction that could be turned`);
    }
  });

const isQuantity = (name: string): name is Quantity => (QUANTITIES as readonly string[]).includes(name);

export type MeterTemplate = z.output<typeof templateSchema>;
export type TemplateOf<S extends Source> = Extract<MeterTemplate, { source: S }>;
export type TermOf<S extends Source> = z.output<(typeof TERMS)[S]>;

export type Simple<T> =
  | T
  | { readonly sum: readonly T[] }
  | { readonly product: readonly T[]; readonly scale?: number | undefined };
export type Expression<T> = Simple<T> | { readonly first: readonly Simple<T>[] };

export interface ValueOf<T> {
  readonly quantity: Quantity;
  readonly unit?: DeviceUnit | undefined;
  readonly scale?: number | undefined;
  readonly sign: 1 | -1;
  readonly none?: number | undefined;
  readonly optional?: boolean | undefined;
  readonly absolute?: boolean | undefined;
  readonly quality: 'measured' | 'modelled';
  readonly from: Expression<T>;
}
