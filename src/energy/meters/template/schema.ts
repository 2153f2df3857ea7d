import { z } from 'zod';
import { DEVICE_UNITS, type DeviceUnit, QUANTITIES, type Quantity, SIGNED, unitFits } from '../core/reading.ts';
import { parsePath } from './json-path.ts';
import { REGISTER_TYPE_NAMES } from './registers.ts';

/**
 * Schema of a meter template: where a device's values are and how each becomes a reading. The validator, the type and
 * schema/meter-template.schema.json derive from it. `{name}` in any string is replaced by the owner's setting of that
 * name.
 */

const text = (maxLength = 300) => z.string().min(1).max(maxLength);
/** A string that is exactly one setting, such as `{port}`. */
const placeholder = z.string().regex(/^\{[A-Za-z][A-Za-z0-9]{0,39}\}$/);
/** Also accepts digits as a string, because settings are substituted as text. */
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
    'The device may lack this field, register or topic. It then counts as 0 in a sum, and as true in a condition.',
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
  error: 'invalid JSON path; use a form such as a.b[0].c, list[field=value].c or ["odd name"].c',
});
/** A path that starts with two slashes would send the request, and the password, to another host. */
const pathOnDevice = z
  .string()
  .max(500)
  .regex(/^\/(?![/\\])/, { error: 'must begin with one slash' });
/** An identifier in the NUT protocol. */
const nutName = z.string().regex(/^[\w.:-]{1,100}$|^\{[A-Za-z]\w{0,39}\}$/, { error: 'is not a valid NUT name' });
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
  noneBits: z
    .boolean()
    .optional()
    .describe('The device reports "not available" as the highest or lowest value of the type.'),
  noneValue: z.int().optional().describe('The value that this device uses for "not available", such as 0x7fffffff.'),
  is,
  isNot,
  scale,
  optional,
};
const POINT = {
  sunspec: z
    .array(z.int().min(1).max(65_534))
    .min(1)
    .max(20)
    .describe('SunSpec models that have the point at this offset.'),
  offset: offset.describe('Offset from the start of the model, in registers, including the model id and length.'),
  type: register,
  scaleFactor: offset.optional().describe('Offset of the register with the scale factor (a power of ten).'),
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
    get: pathOnDevice.describe('URL path and query, appended to url.'),
    path: jsonPath
      .optional()
      .describe('JSON path of the value in the response. Without it, the whole response is the value.'),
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

/** A value is a term, a sum (a meter's phases), a product (load percentage × rated power), or the first available. */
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
    quantity: z.union([z.enum(QUANTITIES), placeholder]).describe('The quantity that the value measures.'),
    unit: z
      .enum(DEVICE_UNITS)
      .optional()
      .describe('The unit that the device uses. Optional for Home Assistant, which reports units.'),
    scale,
    sign: z
      .union([z.literal(1), z.literal(-1)])
      .default(1)
      .describe('-1 if the device reports feed-in or charging as positive.'),
    none: z
      .number()
      .optional()
      .describe(
        'Value to use when the device reports "not available", if its manufacturer documents one: 0 for a sleeping inverter.',
      ),
    optional: z
      .boolean()
      .optional()
      .describe('The component, such as a battery, may be missing. No value then means "not installed".'),
    absolute: z
      .boolean()
      .optional()
      .describe('For pv-power: the sign is dropped, because models differ in how they report production.'),
    quality: z
      .enum(['measured', 'modelled'])
      .default('measured')
      .describe('Use modelled if the device estimates the value instead of measuring it.'),
    from: expression(term),
  });

const common = {
  name: text(80).describe('Display name of the device.'),
  about: text(300).describe('One line for `heliotrope meters list`.'),
  notes: text(600).optional().describe('Setup instructions for the device.'),
  settings: z
    .record(
      z.string().regex(/^[A-Za-z][A-Za-z0-9]{0,39}$/),
      z.strictObject({
        about: text(200),
        default: z.union([z.string().max(300), z.number(), z.boolean()]).optional(),
        optional: z
          .boolean()
          .optional()
          .describe('If the setting is omitted, the parts of the template that use it are removed.'),
        secret: z.boolean().optional().describe('The value is never printed.'),
      }),
    )
    .default({})
    .describe('Settings that the owner provides for a device. {name} in other strings is replaced by the value.'),
  aggregator: z
    .boolean()
    .optional()
    .describe(
      'The device reports totals of the whole home, as an energy manager does. Other meters are not added to them.',
    ),
  staleAfterS: z
    .number()
    .min(1)
    .max(86_400)
    .default(120)
    .describe('Age after which a reading counts as unknown, seconds.'),
  timeoutS: z.number().min(0.1).max(60).default(5).describe('Request timeout, seconds.'),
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
    selfSigned: yesOrNo.default(false).describe('Accept a self-signed TLS certificate.'),
    authorization: authorization.optional(),
    login: z
      .strictObject({
        post: pathOnDevice,
        body: z.record(text(40), z.union([z.string().max(300), z.number(), z.boolean()])),
        token: jsonPath.optional().describe('JSON path of the bearer token in the login response.'),
        cookies: z.boolean().optional().describe("Send the login response's cookies with later requests."),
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
    connectDelayS: z
      .number()
      .min(0)
      .max(10)
      .optional()
      .describe('Delay between connecting and the first request, seconds.'),
    requestDelayS: z.number().min(0).max(1).optional().describe('Delay before each request, seconds.'),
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
      .describe('A message to publish periodically so that the device keeps sending values.'),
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
      .describe("The values to read, or energy-dashboard for the sensors in Home Assistant's Energy settings."),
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
        issue('unit', 'is missing: give the unit that the device uses');
      if (!isQuantity(quantity)) continue;
      if (unit !== undefined && !unitFits(quantity, unit)) issue('unit', `${unit} is not a unit of ${quantity}`);
      if (sign === -1 && !SIGNED.has(quantity))
        issue('sign', `${quantity} has no direction, so its sign cannot be inverted`);
    }
  });

const isQuantity = (name: string): name is Quantity => (QUANTITIES as readonly string[]).includes(name);

export type MeterTemplate = z.output<typeof templateSchema>;
export type TemplateOf<S extends Source> = Extract<MeterTemplate, { source: S }>;
export type TermOf<S extends Source> = z.output<(typeof TERMS)[S]>;

export type Simple<T> =
  T | { readonly sum: readonly T[] } | { readonly product: readonly T[]; readonly scale?: number | undefined };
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
