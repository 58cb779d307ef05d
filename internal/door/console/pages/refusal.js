// The server's refusals, for forms. The server words them for commands and programs, too, and does not always name
// the field.

/** @typedef {{ name: string, rest?: boolean, typed: boolean, value(): string | boolean, label(): string }} Input */

// blamed finds the field that an error is about: the one that it names, whose value it repeats, that takes the
// rest, or the only one to type in.
/**
 * @template {Input} I
 * @param {{ message: string, field?: string, status?: number }} err
 * @param {I[]} fields
 */
export function blamed({ message, field, status }, fields) {
  const named = fields.find(f => f.name === field)
  if (named || !status || status > 500) return named // an outage is no field's fault
  const typed = fields.filter(f => f.typed)
  /** @param {string} v */
  const repeats = v =>
    [v, ...v.split('/')].some(name => name && message.includes(`"${name}"`)) ||
    message.startsWith(v + ' ') ||
    (/.[/=]|^\d{3,}$/.test(v) && message.includes(v))
  return (
    typed.find(f => f.value() && repeats(String(f.value()))) ??
    fields.findLast(f => f.rest) ??
    typed.find(f => typed.length === 1 && (f.value() || message.includes(f.name)))
  )
}

// withoutPolicy is a message for a member, who knows shared folders, but neither policies nor the actions of S3.
/** @param {string} message */
export const withoutPolicy = message =>
  message.replace(
    /no policy of \S+ allows s3:(\w+) on .*/s,
    (_, action) =>
      `you may not ${/^(Get|List)/.test(action) ? 'open' : 'change'} this: ask its owner to share it with you`,
  )

/** @type {[RegExp, string][]} */
const rewordings = [
  [/^request body is not what .*? takes: (line \d+: )?|^((policy|keyring): )+/, ''],
  [/^(json: cannot unmarshal number|parsing time|Invalid time value).*/, 'this number is out of range'],
  [/json: cannot unmarshal (\w+) into .*/, 'this $1 does not belong there'],
  [/invalid character ('.+?') (looking for|after|in) .*/, '$1 does not belong there'],
  [/^this server cannot use these settings: (\S+=\S*: )?/, ''],
  [/\b(Get|Head|Put|Post) "\S+": |\b(dial|listen) tcp:? |\b(bind|connect|x509|tls): /g, ''],
  [/^look at (.+): l?stat \1:/, '$1:'],
  [/context deadline exceeded|i\/o timeout/, 'no answer in time'],
  [/^\w+(\.\w+)+ is (""|empty): /, 'this cannot be empty: '],
  [/^(".*" in .*): no such file or directory$/, 'there is no $1'],
  [/^the name (".*") of an? \w+: /, '$1 does not work here: '],
  [/^\w+(?:\.\w+)+ (?:is|has) ("[^"]*"): /, '$1 does not work here: '],
  [/(^|: )want /, '$1enter '],
  [/give the recovery kit with --kit, .*--key-file/, 'enter your recovery kit, or your own copy of the password'],
  [/run 'strake drive evacuate [^']*'/, 'choose “Empty it”'],
  [/ with `strake\s[^`]*`| \(strake\s[^)]*\)/, ''],
  [/([^.:?])\n(?=[A-Z])/g, '$1. '],
]

// reworded is a message as a sentence for the person at a form. A flag for which the form has a field becomes
// that field's label. Advice that only a command can follow stays.
/** @param {string} message @param {Input[]} [fields] */
export function reworded(message, fields = []) {
  let text = rewordings.reduce((t, [from, to]) => t.replace(from, to), message)
  for (const f of fields) {
    const flag = `--${f.name.replace(/[\W_]/g, '-')}(?![\\w-])`
    text = text
      .replace(new RegExp(` \\(${flag}\\)`), '')
      .replace(new RegExp(`say so with ${flag}`), () => `tick “${f.label()}”`)
      .replace(new RegExp(`'strake [^']*'|${flag}`, 'g'), found =>
        new RegExp(`${flag}'?$`).test(found) ? `“${f.label()}”` : found,
      )
  }
  // A name at the start keeps its case, and a path or command at the end gets no full stop.
  if (/^(there|this|that|it|nothing) |^[a-z]+ (?!is |has )/.test(text)) text = text[0].toUpperCase() + text.slice(1)
  return /( [\w-]*\w|[")”])$/.test(text) ? text + '.' : text
}
