/**
 * The types of tasks, written as functions from a payload to a result. Give them to `Client` and
 * `Worker`, and the compiler checks the type, the payload and the result of each task:
 *
 *     interface Mail {
 *         greet(name: string): string;
 *         count(mail: {text: string}): number;
 *     }
 *     const client = new Client<Mail>();
 *     const worker = new Worker<Mail>('mail');
 */
export type TaskTypes<T> = {[Type in keyof T]: (payload: never, ...others: never[]) => unknown};

/** The default: any type, with any payload and an unknown result. */
export type AnyTasks = Record<string, (payload: unknown) => unknown>;

export type TypeName<T> = keyof T & string;

/** The payload of a type of task. Without a parameter in its function, it is null or undefined. */
export type PayloadOf<T, Type extends keyof T> = Type extends unknown
    ? T[Type] extends (...parameters: infer Parameters) => unknown
        ? Parameters extends []
            ? null | undefined
            : Parameters[0]
        : never
    : never;

/** The value that the function of a type of task returns. */
export type ReturnOf<T, Type extends keyof T> = T[Type] extends (...parameters: never[]) => infer Result ? Awaited<Result> : never;

/** The result of a type of task, as its readers get it. */
export type ResultOf<T, Type extends keyof T> = Stored<ReturnOf<T, Type>>;

/** A value after it was stored as JSON: a `Date` is a string then, and `undefined` is null. */
export type Stored<Value> = unknown extends Value ? Value : Value extends void ? null : AsJson<Value>;

type AsJson<Value> = unknown extends Value
    ? Value
    : Value extends string | number | boolean | null | undefined
      ? Value
      : Value extends bigint
        ? number | bigint // a small one comes back as a number
        : Value extends {toJSON(): infer Json}
          ? Json
          : Value extends readonly unknown[]
            ? {[Key in keyof Value]: Stored<Value[Key]>}
            : {[Key in keyof Value]: AsJson<Value[Key]>};

/** The id of a task. It is a string, and only the compiler knows the type of the result. */
export type TaskId<Result = unknown> = string & {readonly resultType?: Result};

/** The id for a type of task. Without `TaskTypes` it is a plain string, which fits any result. */
export type IdOf<T, Type extends keyof T> = string extends keyof T ? string : TaskId<ResultOf<T, Type>>;

/** The last parameters of a call, which may be left out if the task needs no payload. */
export type PayloadAnd<Payload, Options> = undefined extends Payload
    ? [payload?: Payload, options?: Options]
    : [payload: Payload, options?: Options];
