use convoke_core::description::Contracts;
use serde_json::Value;

/// The beginning of references to shared schemas.
const SHARED: &str = "#/components/schemas/";
/// The most references and alternatives that lead from one schema to another: more would be a circle.
const DEPTH_MAX: usize = 32;

/// One of the shapes that a schema allows: a type, a constant, or a variant of an enum.
pub(super) struct Alternative<'a> {
    /// The shape as words, such as `string (uuid)`.
    pub(super) shape: String,
    pub(super) schema: &'a Value,
}

impl<'a> Alternative<'a> {
    /// The shapes that a schema allows, with references followed.
    pub(super) fn all_of(schema: &'a Value, contracts: &'a Contracts) -> Vec<Self> {
        let mut all = Vec::new();
        collect(schema, false, contracts, DEPTH_MAX, &mut all);
        all
    }

    /// The shapes of an enum whose fields stand among those of an object. Empty: there is none.
    pub(super) fn flattened(schema: &'a Value, contracts: &'a Contracts) -> Vec<Self> {
        let mut all = Vec::new();
        if schema.get("properties").is_some() {
            variants(schema).iter().for_each(|one| collect(one, true, contracts, DEPTH_MAX, &mut all));
        }
        all
    }

    /// Returns `true` if whoever knows this shape also understands the other one.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let is_text = || other.shape.starts_with("string") || other.shape.starts_with('"');
        match self.shape.as_str() {
            "anything" => true,
            "number" => matches!(other.shape.as_str(), "number" | "integer"),
            "string" => is_text(),
            "array" => other.shape.starts_with("array"),
            shape => shape == other.shape,
        }
    }
}

/// `is_variant`: whether the schema is one of several, as the variants of an enum are.
fn collect<'a>(
    schema: &'a Value,
    is_variant: bool,
    contracts: &'a Contracts,
    depth: usize,
    all: &mut Vec<Alternative<'a>>,
) {
    let Some(depth) = depth.checked_sub(1) else { return };
    let shared = || schema.get("$ref")?.as_str()?.strip_prefix(SHARED);
    if let Some(target) = shared().and_then(|name| contracts.components.schemas.get(name)) {
        let first = all.len();
        collect(target, false, contracts, depth, all);
        // An internally tagged newtype variant has its tag next to the reference.
        if let Some(tag) = variant(schema) {
            all[first..].iter_mut().for_each(|one| one.shape = format!("{tag} with {}", one.shape));
        }
        return;
    }
    let several = variants(schema);
    match (schema.get("type"), schema.get("enum")) {
        _ if !several.is_empty() && schema.get("properties").is_none() => {
            several.iter().for_each(|one| collect(one, true, contracts, depth, all));
        }
        (_, Some(Value::Array(constants))) => {
            all.extend(constants.iter().map(|one| Alternative { shape: one.to_string(), schema }));
        }
        (Some(Value::Array(types)), _) => {
            let types = types.iter().filter_map(Value::as_str);
            all.extend(types.map(|name| Alternative { shape: shape(name, schema, is_variant), schema }));
        }
        (name, _) => {
            let shape = shape(name.and_then(Value::as_str).unwrap_or("anything"), schema, is_variant);
            all.push(Alternative { shape, schema });
        }
    }
}

fn variants(schema: &Value) -> &[Value] {
    ["anyOf", "oneOf"].iter().find_map(|keyword| schema.get(keyword)?.as_array()).map_or(&[], Vec::as_slice)
}

fn shape(type_name: &str, schema: &Value, is_variant: bool) -> String {
    if let Some(constant) = schema.get("const") {
        return constant.to_string();
    }
    match (type_name, schema.get("format").and_then(Value::as_str)) {
        ("string", Some(format)) => format!("string ({format})"),
        ("array", _) => match (schema.get("minItems"), schema.get("maxItems")) {
            (Some(least), Some(most)) if least == most => format!("array of {least}"), // such as a tuple
            _ => type_name.to_owned(),
        },
        ("object", _) if is_variant => variant(schema).unwrap_or_else(|| "object".to_owned()),
        _ => type_name.to_owned(),
    }
}

/// The variant of an enum that an object stands for: its only field, or a field with a constant, tells it.
fn variant(schema: &Value) -> Option<String> {
    let fields = schema.get("properties")?.as_object()?;
    let tag = fields.iter().find_map(|(name, field)| Some(format!("{{{name}: {}}}", field.get("const")?)));
    let is_closed = schema.get("additionalProperties") == Some(&Value::Bool(false));
    tag.or_else(|| {
        fields.keys().next().filter(|_| is_closed && fields.len() == 1).map(|name| format!("{{{name}}}"))
    })
}
