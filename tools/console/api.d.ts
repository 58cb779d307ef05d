// The REST API as api.js uses it. ./check generates openapi.d.ts from the document that the server gives.
import type { paths } from './openapi'

export * from './openapi'
export as namespace Api

type Method = 'get' | 'post'
type Operation<M extends Method, R> = `/v1/${R & string}` extends infer P extends keyof paths ? paths[P][M] : never

/** The routes that have a method, without /v1/. */
export type Route<M extends Method> = {
  [P in keyof paths]: P extends `/v1/${infer R}` ? (paths[P][M] extends undefined ? never : R) : never
}[keyof paths]

type Content<O, Media extends string> = O extends { responses: { 200: { content: Record<Media, infer T> } } }
  ? T
  : object

export type Answer<M extends Method, R> = Content<Operation<M, R>, 'application/json'>

/** One line of an answer that is a stream. */
export type Line<R> = Content<Operation<'post', R>, 'application/x-ndjson'>

export type Query<R> = Operation<'get', R> extends { parameters: { query?: infer Q } } ? Sent<Q> : never

export type Body<R> =
  Operation<'post', R> extends { requestBody?: { content: { 'application/json': infer T } } } ? Sent<T> : never

// The server takes a missing field as zero, and a size also as text, such as 50GB. The document says neither.
type Sent<T> = unknown extends T ? Nothing : [T] extends [undefined] ? Nothing : Fields<NonNullable<T>>
type Fields<T> = { [K in keyof T]?: K extends Textual ? T[K] | string : Nested<T[K]> }
type Nested<T> = T extends (infer E extends object)[] ? Fields<E>[] : T
type Textual = 'bytes' | 'quota_bytes' | 'quota' | 'rate' | 'reserve' | 'bucket_nines'
type Nothing = Record<string, never>
